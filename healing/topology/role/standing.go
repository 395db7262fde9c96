package role

import (
	"sync"
	"sync/atomic"

	"resilver/healing/node/replication"
	"resilver/healing/topology/fence"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Standing is the part of the role's state with which package replication plans. It is apart from the [Reconciler],
// which changes replication and so is built after that. Only the Reconciler changes it. All exported fields are required.
type Standing struct {
	Node           string
	Consensus      Consensus
	LeaseHolder    *fence.LeaseHolder
	ServiceManager ServiceManager
	Saved          *statedir.File[PersistentState] // from [OpenState]

	demotion atomic.Int32
	healers  atomic.Int32 // callers of stayOutOfSemiSync that have not rejoined
}

// demotion is how far a switchover that this node coordinates has got with its own server.
type demotion int32

const (
	notDemoting demotion = iota
	demoting             // its locks may still block writes
	handedOver
)

// Of returns the standing of the observed server at this moment. It does not wait for a running role change.
func (s *Standing) Of(obs *state.Observation) replication.Standing {
	record := s.Consensus.Primary()
	if record == nil || record.Node == s.Node {
		return replication.Standing{}
	}

	step := demotion(s.demotion.Load())
	return replication.Standing{
		Demoting:        step == demoting || s.LeaseHolder.ActiveLease() != nil && s.LeaseHolder.MayBeWritable(),
		MayRejoin:       step == handedOver || s.mayRejoin(record, obs),
		PredatesRestore: s.Consensus.State().Restore.Replaces(s.Node),
		LeftSemiSync:    s.leftSemiSync(),
	}
}

// stayOutOfSemiSync asks the primary not to rely on this replica's acknowledgements, until rejoin is called.
func (s *Standing) stayOutOfSemiSync() (rejoin func()) {
	s.healers.Add(1)
	return sync.OnceFunc(func() { s.healers.Add(-1) })
}

func (s *Standing) leftSemiSync() bool { return s.healers.Load() > 0 }

// mayRejoin reports whether the server is the primary that the last role change has replaced, and can become a replica
// without further checks. One that may have lost rows in a crash is left to the watchdog loop.
func (s *Standing) mayRejoin(record *state.PrimaryRecord, obs *state.Observation) bool {
	if !obs.Reachable || len(obs.Sources) > 0 || record.Stage() == "" || obs.ServerUUID != record.RoleChange.FromServer {
		return false
	}
	return !s.Saved.Get().mustDisableEvents(record, obs) && (obs.MadeReadOnly || !s.ServiceManager.MayHaveLostRows(obs.StartedAt))
}
