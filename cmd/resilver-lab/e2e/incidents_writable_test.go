//go:build proof

package e2e

// writableIncidents are about a second writable server, and a primary that is restarted.
var writableIncidents = []incident{}
