package mysqld

import (
	"path/filepath"

	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/statedir"
)

func verifiedSeriesPath(stateDir string) string { return filepath.Join(stateDir, "proven.json") }

// VerifiedSeries returns all release series of mysqld, such as 8.4, for which cloning is known to work on this node. A
// series is listed once this node has validated a clone by starting a temporary mysqld of that series on it.
func (m *Instance) VerifiedSeries() model.VerifiedSeries {
	var verified model.VerifiedSeries
	if _, err := statedir.Load(verifiedSeriesPath(m.StateDir), &verified); err != nil {
		m.Logger.Warn("cannot read earlier drill results; the next drill will replace them", "error", err)
	}
	return verified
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
	if err := statedir.Store(verifiedSeriesPath(m.StateDir), verified); err != nil {
		m.Logger.Warn("cannot save the drill result; the drill must be repeated", "error", err)
	}
}
