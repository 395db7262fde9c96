package boot

import (
	"path/filepath"

	"resilver/watchdog/sys/statedir"
)

// Phase is how far the first start of a node without any data is.
type Phase string

// The phases.
const (
	PhaseNone          Phase = ""        // there is no first start
	PhaseWaiting       Phase = "waits"   // no data yet, and it is not known whose it gets
	PhaseBootstrapping Phase = "founds"  // the cluster's first data are being made here
	PhaseBootstrapped  Phase = "leads"   // they are made, and the server was not seen as the primary yet
	PhaseDataArrived   Phase = "arrived" // data were put there while the server waited, and may not be complete yet
	PhaseExistingData  Phase = "offers"  // data from before there was a cluster, and it is not known yet whether they become the cluster's
	PhaseAdopting      Phase = "adopts"  // data from before there was a cluster, which becomes that of their server
	PhaseJoining       Phase = "joins"   // an empty server, which is to get a copy
)

// IsFirstPrimary says that the server of this phase is to be the first primary.
func (p Phase) IsFirstPrimary() bool { return p == PhaseBootstrapped || p == PhaseAdopting }

// Undecided says that no server has run here since this phase was noted: it tells nothing of
// data that were put there meanwhile.
func (p Phase) Undecided() bool {
	return p == PhaseWaiting || p == PhaseBootstrapping || p == PhaseDataArrived || p == PhaseExistingData
}

// firstStart is the file of state_dir that has it.
type firstStart struct {
	Phase Phase `json:"phase"`
}

// FirstStartPath is where the phase is noted.
func FirstStartPath(stateDir string) string { return filepath.Join(stateDir, "first-start.json") }

// FirstStart is the phase that was noted last.
func FirstStart(stateDir string) (Phase, error) {
	var f firstStart
	_, err := statedir.Load(FirstStartPath(stateDir), &f)
	return f.Phase, err
}

// SaveFirstStart notes a phase; PhaseNone ends it.
func SaveFirstStart(stateDir string, p Phase) error {
	if p == PhaseNone {
		return statedir.Remove(FirstStartPath(stateDir))
	}
	return statedir.Store(FirstStartPath(stateDir), firstStart{p})
}

// AwaitsFirstStart says that this node is known to have no data.
func AwaitsFirstStart(stateDir string) bool {
	p, err := FirstStart(stateDir)
	return err == nil && p == PhaseWaiting
}
