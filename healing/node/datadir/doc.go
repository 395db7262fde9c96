// Package datadir manages the live datadir and the staging area next to it: their locations, their contents, and
// what may be deleted. It does not swap directories (see healing/node/swap) or start and stop servers. It may
// import only healing/node, watchdog and config packages.
//
// A [Ref] identifies a directory by path, device and inode. Nothing is deleted by pattern, outside the staging
// area, or if its inode is not the expected one. All file operations run as mysqld's user, through
// watchdog/sys/asuser.
//
// Where to start:
//   - ref.go: opening and deleting directories by inode
//   - inspect.go: inspecting the live datadir
//   - staging.go: the staging area, and the check that it can be swapped with the datadir
//   - ownership.go: giving a copy the attributes of the live datadir
//   - smallfiles.go: the marker, the repair note, and the server's own small files
//   - lock.go: the lock that prevents a server from starting
//   - quarantine.go, prune.go: keeping and deleting old datadirs, with their labels and archives
//   - rowfiles.go: saved rows that were replaced, or that only this replica had
//   - backup.go: a copy that is kept as a backup
//   - space.go: free space and directory sizes
package datadir
