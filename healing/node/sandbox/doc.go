// Package sandbox runs a temporary mysqld that no client can reach. It is used as a scratch server that receives a
// clone (scratch.go), and to test-start a staged copy with the real options before the copy is trusted
// (teststart.go).
//
// The temporary mysqld runs as the datadir's owner and listens only on a Unix socket in a directory private to that
// user. Every path that it can write to is inside its own directories, and it is never given a path of the live
// server. It dies with its parent process. A mysqld with file capabilities does not, so a record lets the next
// process find and kill it.
//
// The package does not stop or start the live server, or replace its data. It may import only healing/node,
// watchdog and config packages.
package sandbox
