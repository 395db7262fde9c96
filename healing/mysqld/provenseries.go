package mysqld

import (
	"path/filepath"

	"resilver/healing/statedir"
	"resilver/watchdog"
	"resilver/watchdog/series"
)

func provenPath(stateDir string) string { return filepath.Join(stateDir, "proven.json") }

// Proven are the series of servers on which a copy was rehearsed on this node.
func (m *Instance) Proven() watchdog.Proven {
	var p watchdog.Proven
	if _, err := statedir.Load(provenPath(m.StateDir), &p); err != nil {
		m.Logger.Warn("what drills have shown here is not known: the next one shows it again", "error", err)
	}
	return p
}

// Prove notes that the rebuild of that id has shown it for the server that runs. What the
// tests run on needs no proof.
func (m *Instance) Prove(id string) {
	last, err := m.Known.Last()
	if err != nil || last.Observation.Flavor == "" {
		m.Logger.Warn("a copy was rehearsed, and on what series of servers is not known", "error", err)
		return
	}
	flavor, version := last.Observation.Flavor, last.Observation.VersionNumber
	name, p := series.Name(flavor, version), m.Proven()
	if known, _ := series.Of(flavor, version); known == series.Run || p[name] != "" {
		return
	}
	if p == nil {
		p = watchdog.Proven{}
	}
	p[name] = id
	if err := statedir.Store(provenPath(m.StateDir), p); err != nil {
		m.Logger.Warn("what a drill has shown is not kept: it has to be shown again", "error", err)
	}
}
