package mysqld

import (
	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/statedir"
)

// VerifiedSeries returns all release series of mysqld, such as 8.4, for which cloning is known to work on this node. A
// series is listed once this node has validated a clone by starting a temporary mysqld of that series on it.
func (m *Instance) VerifiedSeries() model.VerifiedSeries {
	return statedir.Open[model.VerifiedSeries](m.StateFiles(), statedir.VerifiedSeriesFile).Get()
}

// MarkSeriesVerified records that cloning works with the running server's release series, such as 8.4. Call it once a
// rebuild has validated a clone by starting a temporary mysqld on it. It does nothing if that series is already
// recorded, or if resilver's own tests cover it. Failures are only logged.
func (m *Instance) MarkSeriesVerified(rebuildID string) {
	last, err := m.LastSeenReader.LastSeen()
	if err != nil || last.Observation.Flavor == "" {
		m.Logger.Warn("cannot record the successful test-start: the server's release series is unknown", "error", err)
		return
	}

	flavor, version := last.Observation.Flavor, last.Observation.VersionNumber
	name := series.Name(flavor, version)
	verified := m.VerifiedSeries()
	tested, _ := series.SupportOf(flavor, version)
	if tested || verified[name] != "" {
		return
	}

	if verified == nil {
		verified = model.VerifiedSeries{}
	}
	verified[name] = rebuildID
	statedir.Open[model.VerifiedSeries](m.StateFiles(), statedir.VerifiedSeriesFile).Set(verified)
}
