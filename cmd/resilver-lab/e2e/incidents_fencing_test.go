//go:build proof

package e2e

// fencingIncidents are about a primary that is fenced or shut down while commits wait for a replica.
var fencingIncidents = []incident{}
