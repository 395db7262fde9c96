// Package sandbox runs a temporary mysqld that no client can reach. It is used as a scratch server that receives a
// clone (scratch.go, scratch_keyring.go), and to test-start a clone with the live server's options before the clone is trusted
// (teststart.go). Both happen in the staging area, a directory next to the live datadir. It also serves a restored
// backup (serve.go), upgrades one to a later release series (upgrade.go), and applies archived transactions to one
// (replay.go).
//
// The temporary mysqld runs as the datadir's owner and listens only on a Unix socket in a directory private to that
// user. Every path that it can write to is inside its own directories, and it is never given a path of the live
// server (isolation.go). If possible, the kernel enforces that (landlock.go, bindmount.go).
//
// The temporary mysqld dies with its parent process, unless its binary has file capabilities. For that case, a process
// record lets the next sidecar find and kill it (orphan.go).
//
// The package does not stop or start the live server, or replace its data. It may import only healing/node,
// watchdog and config packages.
package sandbox
