package boot

import (
	"path/filepath"

	"resilver/watchdog/sys/statedir"
)

// Phase is the progress of a new node's first start.
type Phase string

// The phases. Their values are stored in first-start.json.
const (
	PhaseNone          Phase = ""        // no first start is in progress
	PhaseWaiting       Phase = "waits"   // no data yet, and its source is undecided
	PhaseBootstrapping Phase = "founds"  // initializing the cluster's first datadir
	PhaseBootstrapped  Phase = "leads"   // initialized, but not yet observed as the primary
	PhaseDataArrived   Phase = "arrived" // data appeared during the wait, and may be incomplete
	PhaseExistingData  Phase = "offers"  // the data predates the cluster, which may or may not adopt it
	PhaseAdopting      Phase = "adopts"  // the data predates the cluster, which adopts it
	PhaseJoining       Phase = "joins"   // an empty server that will be provisioned from a clone
)

// The phases that `resilver install` saves on a host. The sidecar acts on them, and clears them.
const (
	PhaseFirstPrimary Phase = "first-primary" // the server provides the cluster's initial data, and has no replica yet
	PhaseProvisioning Phase = "provisioning"  // the server was empty, and is to be provisioned if it still is
)

// IsFirstPrimary reports whether a container's server in this phase is to become the cluster's first primary.
func (p Phase) IsFirstPrimary() bool { return p == PhaseBootstrapped || p == PhaseAdopting }

// Undecided reports whether p is a phase of a new node's first start in which mysqld has not run since the phase was
// saved. Such a phase may be out of date, because someone may have put data into the datadir meanwhile.
func (p Phase) Undecided() bool {
	return p == PhaseWaiting || p == PhaseBootstrapping || p == PhaseDataArrived || p == PhaseExistingData
}

// firstStart is the content of first-start.json.
type firstStart struct {
	Phase Phase `json:"phase"`
}

// FirstStartPath returns the path of the file that stores the phase of this node's first start.
func FirstStartPath(stateDir string) string { return filepath.Join(stateDir, "first-start.json") }

// LoadFirstStartPhase returns how far a new node has got with obtaining its initial data and joining or founding the cluster. It
// returns [PhaseNone] if no phase is saved.
func LoadFirstStartPhase(stateDir string) (Phase, error) {
	var saved firstStart
	_, err := statedir.Load(FirstStartPath(stateDir), &saved)
	return saved.Phase, err
}

// SaveFirstStart saves the phase of this node's first start. [PhaseNone] removes the file.
func SaveFirstStart(stateDir string, p Phase) error {
	if p == PhaseNone {
		return statedir.Remove(FirstStartPath(stateDir))
	}
	return statedir.Store(FirstStartPath(stateDir), firstStart{Phase: p})
}

// AwaitsFirstStart reports whether this node is known to have no data yet.
func AwaitsFirstStart(stateDir string) bool {
	p, err := LoadFirstStartPhase(stateDir)
	return err == nil && p == PhaseWaiting
}
