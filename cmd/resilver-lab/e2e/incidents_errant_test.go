//go:build proof

package e2e

// errantIncidents are failures of a primary whose replicas have errant GTIDs.
var errantIncidents = []incident{}
