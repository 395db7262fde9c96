// Package datadir manages the live datadir and the staging area next to it: their locations, their contents, and
// what may be deleted. It does not swap directories (see healing/node/swap) or start and stop servers. It may
// import only healing/node, watchdog and config packages.
//
// A [Ref] identifies a directory by path, device and inode. Nothing is deleted by pattern, outside the staging
// area, or if its inode is not the expected one. All file operations run as mysqld's user, through
// watchdog/sys/asuser.
//
// # Terms
//
//   - The staging area is the directory in which a rebuild prepares a clone of another server's data.
//   - The quarantine is its subdirectory old/. It keeps the datadirs that rebuilds have replaced, so that a rebuild
//     can be rolled back. Each has a metadata file, old/<id>.json.
//   - An external quarantine keeps those files of an old datadir that were stored outside it, such as binary logs.
//
// # Files
//
//   - ref.go: opening and deleting directories by inode
//   - inspect.go: inspecting the live datadir
//   - staging.go: the staging area, and the check that it can be swapped with the datadir
//   - ownership.go: giving a clone the attributes and the node-specific files of the live datadir
//   - markers.go: the no-start marker and the repair marker
//   - smallfiles.go: editing and syncing the server's own files, including mysqld-auto.cnf
//   - lock.go: the lock that prevents a server from starting
//   - quarantine.go, prune.go: keeping and deleting old datadirs, with their metadata and archives
//   - rowfiles.go: saved rows that were replaced, or that only this replica had
//   - backup.go: saving a clone as a backup
//   - space.go: free space and directory sizes
package datadir
