// Package service finds, stops and starts this node's mysqld. It identifies the process by at least two of the pid
// file, the socket credentials and the datadir lock, and never by name. It sends signals through a pidfd, so that
// they cannot reach another process.
//
// Start with [Service], which has an implementation for each kind of service manager:
//   - [Supervised] is the client of resilver's own [Supervisor], which runs mysqld as its child.
//   - [Systemd] controls systemd over D-Bus.
//   - [Command] controls any other manager through configured commands.
//
// The start guard is a check that runs before each start of mysqld, and blocks it while a rebuild makes that unsafe.
//
// If [Command] is not enough for another manager, implement [Service] and construct it in
// cmd/internal/sidecar/build.go.
//
// The package runs no SQL, does not decide when a server may be stopped, and changes no datadir. Of a server's
// files it deletes only a stale socket and its lock file. It may import only healing/node, watchdog and config
// packages.
package service
