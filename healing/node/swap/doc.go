// Package swap puts one set of a server's files in the place of another, as one list of
// renames. The journal has the list before the first of them is done, and each is told by inode:
// whoever finds it half done does the rest, forward or back.
//
// A flat datadir is a list of one exchange. A datadir that is a mount point, and a directory
// elsewhere with logs, redo, undo or tablespaces, is a Part, whose entries are moved one by one.
// The set that goes live is a copy, a datadir in quarantine, or a placeholder.
//
// The package starts and stops no server, and does not decide when any of this is done:
// healing/rebuild and healing/rebuild/boot do, by the journal.
//
//	renames.go      the list, and how one rename is done once
//	swap.go         how the list is made, the way back, the locks, and what is left afterwards
//	manageddir.go         a directory whose entries are moved, and its area
//	tablespaces.go  tablespaces at paths of their own, which are such entries
//	placeholder.go  what stands in for data that were wiped
package swap
