//go:build proof

package e2e

// settingsIncidents are about server settings, accounts and commands that undermine a failover.
var settingsIncidents = []incident{}
