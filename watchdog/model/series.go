package model

import (
	"fmt"

	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// VerifiedSeries are the series of servers, such as MySQL 8.0, on which a copy was rehearsed on
// this node, each with the id of the drill or rebuild.
type VerifiedSeries map[string]string

// UnverifiedReason says that no copy was ever rehearsed here on the server's series, where the tests
// of this release do not run on that; empty where neither is so. Waits: nobody's data are
// touched by themselves before that.
func (p VerifiedSeries) UnverifiedReason(o *state.Observation) (what string, waits bool) {
	name := series.Name(o.Flavor, o.VersionNumber)
	known, takenFor := series.SupportOf(o.Flavor, o.VersionNumber)
	if o.Flavor == "" || p[name] != "" || known == series.Tested {
		return "", false
	}
	if takenFor != 0 {
		return fmt.Sprintf("%s is newer than this resilver release knows and is treated as %s", o.Version, series.Number(takenFor)), false
	}
	return "rebuilds are untested on " + name, known == series.Unverified
}

// DrillHint ends that.
const DrillHint = "`resilver drill --follow`"
