package model

import (
	"fmt"

	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// VerifiedSeries maps each release series, such as MySQL 8.0, on which the local node has test-started a clone to
// the id of that drill or rebuild.
type VerifiedSeries map[string]string

// UnverifiedReason returns a warning if rebuilds are untested on the server's release series, such as MySQL 8.0. It
// returns "" if resilver's automated tests cover the series. It also returns "" if the series is in v, which means that
// this node has already started a temporary mysqld on a clone of that series. The warning blocks nothing.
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
