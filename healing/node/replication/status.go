package replication

import (
	"resilver/watchdog/state"
)

// This file answers the questions of the other parts of the sidecar. Nothing here waits for a pass.

// Busy reports whether resilver may have stopped a thread for a moment: to change the source, to reconnect, or during a
// scan. Probes must be ignored meanwhile, or they would show a fault.
func (r *Reconciler) Busy() bool { return r.busy.Load() || r.snapshot().hold.Holder == Scan }

// Holders returns why resilver holds each thread, for `resilver status`. A job that has named no thread holds both. A
// server that cannot be repointed is left to the operator, so its threads do not count as held.
func (r *Reconciler) Holders() (holders state.ThreadHolders) {
	hold := func(threads Set, holder Holder) {
		if threads.Receiver {
			holders.Receiver = string(holder)
		}
		if threads.Applier {
			holders.Applier = string(holder)
		}
	}

	own := r.snapshot()
	if !own.intent.Stopped.isEmpty() && !r.IsLeftBehind() {
		hold(own.intent.Stopped, own.intent.For)
	}
	switch job := own.hold; {
	case job.Holder == RoleChange:
		hold(Set{Receiver: true}, job.Holder)
	case job.Holder != "" && job.Kept.isEmpty():
		hold(Both, job.Holder)
	default:
		hold(job.Kept, job.Holder)
	}
	return holders
}

// IsLeftBehind reports whether resilver has tried to repoint the server to the primary, and was refused.
func (r *Reconciler) IsLeftBehind() bool {
	memory := r.memory.Get()
	return memory.Refusal != Refusal{} && memory.isRefused(r.opts.Primary())
}

// WouldRepoint reports whether the observed server would be repointed if the recorded primary were replaced.
func (r *Reconciler) WouldRepoint(obs *state.Observation) bool {
	s := r.plan(r.snapshot(), obs, request{}, nil).Situation
	switch {
	case s.Record == nil:
		return false
	case len(obs.Sources) == 0 && obs.ServerUUID == s.Record.ServerUUID, s.isChangeUnfinished() && !s.isRefused():
		return true
	}
	return (s.sourceIsPrimary() || s.isLeftBehind() && !s.isRefused()) && s.isReceiving()
}
