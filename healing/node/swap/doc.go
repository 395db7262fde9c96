// Package swap replaces one set of a server's files with another through a list of renames. The list is journaled
// before the first rename and identifies files by inode, so an interrupted swap can be completed or rolled back.
//
// A flat datadir needs a single exchange. A datadir that is a mount point, or a separate directory for logs, redo,
// undo or tablespaces, is a [ManagedDir], whose entries are moved one by one. The incoming set is a copy, a
// quarantined datadir or a placeholder.
//
// The package does not start or stop servers. Packages healing/rebuild and healing/rebuild/boot decide from the
// journal when to swap. It may import only healing/node, watchdog and config packages.
//
// Where to start:
//   - renames.go: the list, and how each rename is applied exactly once
//   - swap.go: building the list, rollback, locks and leftover files
//   - manageddir.go: a directory whose entries are moved, and its staging area
//   - tablespaces.go: external tablespaces, which are moved like such entries
//   - placeholder.go: the stand-in for wiped data
package swap
