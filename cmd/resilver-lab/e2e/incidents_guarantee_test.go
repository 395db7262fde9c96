//go:build proof

package e2e

var guaranteeIncidents []incident
