//go:build proof

package e2e

// acknowledgementIncidents are primaries whose commits wait for a replica.
var acknowledgementIncidents = []incident{}
