// Package mysqld represents this node's server, running or down, for a rebuild: how to query it, which process it
// is, its last known state, and what earlier rebuilds recorded about it. Start with instance.go.
//
// It changes nothing unless a caller asks it to. It may import only healing/node, watchdog and config packages.
package mysqld
