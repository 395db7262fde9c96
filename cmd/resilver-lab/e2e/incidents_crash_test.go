//go:build proof

package e2e

// crashIncidents are about servers that crash and come back.
var crashIncidents = []incident{}
