package model

import (
	"fmt"

	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// VerifiedSeries maps each release series, such as MySQL 8.0, on which the local node has test-started a clone to
// the id of that drill or rebuild.
type VerifiedSeries map[string]string

// UnverifiedReason returns a message if the server's release series is neither covered by resilver's tests nor
// verified on this node, and "" otherwise. It is a warning, and blocks nothing.
func (v VerifiedSeries) UnverifiedReason(obs *state.Observation) string {
	name := series.Name(obs.Flavor, obs.VersionNumber)
	tested, treatedAs := series.SupportOf(obs.Flavor, obs.VersionNumber)
	if obs.Flavor == "" || v[name] != "" || tested {
		return ""
	}

	if treatedAs != 0 {
		return fmt.Sprintf("%s is newer than this resilver release knows and is treated as %s", obs.Version, series.Format(treatedAs))
	}

	return "resilver's automated tests do not cover " + name
}

// DrillHint is the command that verifies a release series.
const DrillHint = "`resilver drill --follow`"
