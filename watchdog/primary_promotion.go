package watchdog

import (
	"slices"
	"time"
)

// promotion is what this node remembers to know whether its own server is being promoted; by
// that each node's report says so, and NextPrimary goes by the reports. It tells a server that is being promoted from others that a statement has opened: one
// whose place another has taken meanwhile, and a replica that is looked after.
type promotion struct {
	closed   bool     // it was seen closed, or replicating, since it last was the primary
	below    []string // who replicated from it then
	open     bool     // it accepted writes at the last look, and no other had taken its place
	beside   bool     // it has accepted writes since before another took its place
	promoted bool     // at the last look a statement had opened it to make it the primary
}

// follow goes on with a look. former are the ids of the servers that were the primary before.
func (r *promotion) follow(v View, former []string, obs *Observation, fresh time.Duration) {
	r.promoted = r.promotes(v, former, obs, fresh)
}

func (r *promotion) promotes(v View, former []string, obs *Observation, fresh time.Duration) bool {
	is, was := v.Primary != nil && v.Primary.Server == obs.ServerUUID, slices.Contains(former, obs.ServerUUID)
	if obs.Writable() && was && r.open {
		r.closed, r.beside = false, true
	}
	if obs.Reachable {
		r.open, r.beside = obs.Writable() && !was, r.beside && obs.Writable() && was
	}
	switch replicates := func(s SourceStatus) bool { return s.Receiver.Running == ThreadRunning }; {
	case !obs.Reachable:
		return false
	case !obs.Writable(), !is && slices.ContainsFunc(obs.Sources, replicates):
		r.closed, r.below = true, obs.Attached
		return false
	case is:
		r.closed = false
	case len(obs.Sources) > 0 && v.primaryServes(fresh) && !r.gains(obs):
		return false // its threads are stopped for a while, and its own replicas stay
	}
	return obs.Opened && (r.closed || !was)
}

// overtaken says that a server which a statement has opened is not being promoted: another has
// taken its place since, or an operator has named that one.
func (r *promotion) overtaken(l Group) bool {
	return r.beside || !r.closed && l.Primary != nil && l.Primary.By != ""
}

// gains says that another replica has come since it was closed.
func (r *promotion) gains(obs *Observation) bool {
	return r.closed && slices.ContainsFunc(obs.Attached, func(id string) bool { return !slices.Contains(r.below, id) })
}
