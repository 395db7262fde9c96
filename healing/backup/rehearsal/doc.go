// Package rehearsal tries an upgrade of the server on a restored backup, for `resilver backup test --mysqld`. It checks the
// node's options (options.go) and the data (data.go), and goes on after a problem, so that one run reports them all.
//
// It runs in the operator's process: the sidecar must not run a binary that a client of the admin socket names. It
// changes no live server, and records nothing against a backup that the new binary cannot use.
package rehearsal
