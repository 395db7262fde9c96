// Package swap replaces one set of a server's files with another through a list of renames, the plan. The plan is
// journaled before the first rename and identifies files by inode, so an interrupted swap can be completed or reverted.
//
// An ordinary datadir needs a single atomic exchange. A datadir that is a mount point, or a separate directory for
// logs, redo, undo or tablespaces, is a [ManagedDir], whose entries are moved one by one. The incoming data is a
// clone, a quarantined datadir (in a rollback) or a placeholder (in a wipe).
//
// The package does not start or stop servers. Packages healing/rebuild and healing/rebuild/boot decide from the
// journal when to swap. It may import only healing/node, watchdog and config packages.
//
// Where to start:
//   - renames.go: the plan, and how each rename is applied exactly once
//   - swap.go: building and applying the plan, locks, and disposing of the replaced files
//   - revert.go: reverting a swap, and preparing a rollback to a quarantined datadir
//   - manageddir.go: a directory whose entries are moved, and its staging area
//   - tablespaces.go: external tablespaces, which are moved like such entries
//   - placeholder.go: the stand-in for wiped data
package swap
