// Package datadir knows the live datadir and the staging area beside it: where they are, what
// lies in them, and what may be removed of that. It exchanges nothing, which healing/node/swap does,
// and starts and stops no server.
//
// A directory is named by path, device and inode (Ref). Nothing is removed by pattern, outside
// the staging area, or when its inode is not the one that was asked for. All work is done as
// mysqld's user, by watchdog/sys/asuser.
//
// Where to look:
//
//	ref.go         directories named by inode, opened and removed
//	inspect.go     the live datadir as it is found
//	staging.go     the staging area, and the proof that it can be exchanged with the datadir
//	ownership.go   what makes a copy look like the live datadir
//	smallfiles.go  the marker, the note of a repair, and the server's own small files
//	lock.go        the lock that keeps a server from starting
//	quarantine.go  old datadirs, with labels and archives; prune.go is their end
//	rowfiles.go    rows that were replaced, or that only this replica had
//	backup.go      a copy that is left as a backup
//	space.go       what is free, and what a directory takes
package datadir
