//go:build proof

package e2e

var restoreIncidents []incident
