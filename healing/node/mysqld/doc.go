// Package mysqld is this node's server as a rebuild needs it, running or dead:
// what can be asked of it, which process it is, what was last known of it, and
// what earlier rebuilds have noted about it. It changes nothing by itself.
package mysqld
