//go:build proof

package e2e

// promotionIncidents are failures of a primary whose replicas are stopped, broken or locked.
var promotionIncidents = []incident{}
