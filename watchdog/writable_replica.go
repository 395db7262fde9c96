package watchdog

import (
	"context"
	"sync"

	"resilver/watchdog/state"
)

// protectReplica sets a writable replica read-only again. It may have to wait for a lock, so it runs
// beside the loop; each probe starts a new attempt if the last one failed.
func (l *Loop) protectReplica(ctx context.Context, attempts *sync.WaitGroup) {
	if l.o.SetReplicaReadOnly == nil || l.leasedPrimaryOf(l.State()) == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.protecting {
		return
	}
	l.protecting = true
	attempts.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, closeLimit)
		defer cancel()
		if err := l.protectNow(ctx); err != nil {
			l.o.Logger.Warn("replica is writable and could not be set read-only yet", "error", err)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.protecting = false
	})
}

// leasedPrimaryOf returns the primary's record if this node is a writable replica that may be set
// read-only, and otherwise nil. People and other tools promote a replica by making it writable, so
// resilver interferes only beside a primary that is writable under its lease.
func (l *Loop) leasedPrimaryOf(s state.State) *state.PrimaryRecord {
	if !s.Has(state.WritableReplica) {
		return nil
	}
	group, policy, progress := l.o.Leases.State(), l.o.Policy(), l.o.Healer.Progress()
	r := group.Primary
	switch {
	case r.CurrentLease() == nil, r.ChangeInProgress(), r.Node == l.o.Node, !group.Quorum, !l.o.Cluster.View().PrimaryAvailable(policy.MaxReportAge):
		return nil
	case policy.ObserveOnly(), group.PausedOn(l.o.Node), group.PausedOn(r.Node):
		return nil
	case l.held(), progress != nil && progress.OutOfService():
		return nil
	}
	return r
}

// protectNow confirms the record and the pauses with the quorum, and probes the server once more.
func (l *Loop) protectNow(ctx context.Context) error {
	if err := l.o.Leases.ReadBarrier(ctx); err != nil {
		return err
	}
	r := l.leasedPrimaryOf(l.State())
	if r == nil {
		return nil
	}
	done, err := l.o.SetReplicaReadOnly(ctx, r, func() bool {
		_, s := l.lookAgain(ctx)
		now := l.leasedPrimaryOf(s)
		return now != nil && now.Epoch == r.Epoch
	})
	if done {
		l.o.Logger.Warn("set this replica read-only because it was writable while another node is the primary", "primary", r.Node)
		l.TriggerProbe()
	}
	return err
}
