package mysqld

import (
	"path/filepath"

	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/statedir"
)

func verifiedSeriesPath(stateDir string) string { return filepath.Join(stateDir, "proven.json") }

// VerifiedSeries are the series of servers on which a copy was rehearsed on this node.
func (m *Instance) VerifiedSeries() model.VerifiedSeries {
	var p model.VerifiedSeries
	if _, err := statedir.Load(verifiedSeriesPath(m.StateDir), &p); err != nil {
		m.Logger.Warn("cannot read earlier drill results; the next drill will replace them", "error", err)
	}
	return p
}

// MarkSeriesVerified notes that the rebuild of that id has shown it for the server that runs. What the
// tests run on needs no proof.
func (m *Instance) MarkSeriesVerified(id string) {
	last, err := m.LastSeenReader.LastSeen()
	if err != nil || last.Observation.Flavor == "" {
		m.Logger.Warn("cannot record the successful test-start: the server's release series is unknown", "error", err)
		return
	}
	flavor, version := last.Observation.Flavor, last.Observation.VersionNumber
	name, p := series.Name(flavor, version), m.VerifiedSeries()
	if tested, _ := series.SupportOf(flavor, version); tested || p[name] != "" {
		return
	}
	if p == nil {
		p = model.VerifiedSeries{}
	}
	p[name] = id
	if err := statedir.Store(verifiedSeriesPath(m.StateDir), p); err != nil {
		m.Logger.Warn("cannot save the drill result; the drill must be repeated", "error", err)
	}
}
