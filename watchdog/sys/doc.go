// Package sys groups small operating system helpers that every layer uses. It has no code of its own.
//
//	proc         child processes and /proc
//	asuser       file operations as mysqld's user
//	safefile     opens files in directories that another user can write to
//	privatefile  open files that no child process inherits
//	sparse       writes files with holes
//	statedir     the sidecar's own state files
//	unixhttp     HTTP over Unix sockets
//	connlimit    limits on unauthenticated connections
//	retry        waiting and polling
//	stall        ends a wait for a process that makes no progress
//	testtier     marks integration tests
//
// They know nothing about replication, and may import only each other and config.
package sys
