//go:build proof

package e2e

var readinessIncidents []incident
