// Package datadir is the only place that moves, removes or changes the owner
// of directories of data: it inspects the live datadir, lays out the staging
// area beside it, exchanges both atomically, keeps the old one in quarantine,
// and knows which process has a datadir open.
//
// Every directory is named by path, device and inode (Ref), opened without
// following a symbolic link in any component, and nothing is removed by
// pattern, outside the staging area, or when its inode is not the one that
// was asked for. The package starts and stops no server and does not decide
// when to do any of this: healing/rebuild and healing/boot do, by the journal.
//
// A datadir is one directory with nothing mounted inside it; where a symbolic
// link leads to it the link stays. What the server has elsewhere is moved entry
// by entry (Outside), and so is a datadir that is itself a mount point (Whole),
// with the staging area in it.
//
// Where to look:
//
//	swap.go, exchange.go   the swap as a whole, and its one atomic step
//	staging*.go            the staging area beside the datadir
//	outside*.go            the server's entries in directories elsewhere
//	tablespaces*.go        tablespaces at paths of their own, which are such entries
//	quarantine*.go         old datadirs, their labels and archives, and their end
//	placeholder.go         what stands in for a datadir that was wiped
//	backup.go              a copy that is left as a backup
//	marker.go, lock*.go    what keeps a server from starting
//	ref.go, discard.go     directories named by inode, opened and removed
//	inspect.go, mounts.go  the live datadir as it is found
//	ownership.go, preserve.go    what makes a copy look like the live datadir
package datadir
