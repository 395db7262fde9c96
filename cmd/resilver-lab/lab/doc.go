// Package lab runs real clusters on this machine, for cmd/resilver-lab and the
// end-to-end tests: mysqlds on addresses of 127.0.0.0/8 with a sidecar each
// (up.go, startstop.go), a steady load that remembers what was acknowledged
// (load.go), and a check that nothing of it was lost (check.go). Nodes can have
// hosts of their own (hosts.go), whose network can be cut (cut.go). A new fault goes
// into faults.go, what an engine does in its own way into mysql.go and mariadb.go.
//
// It simulates nothing, reaches no host but this one (and apt's registry, to
// get a server where none is installed), and is no part of the daemon. What is
// measured on a lab is in ../bench, the crash matrix in ../chaos.
package lab
