package watchdog

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// primaryConfirmation is since which start of mysqld the group has said who the primary is.
// A machine that was away may have missed that another one took its place.
type primaryConfirmation struct {
	started time.Time // the start of mysqld that was confirmed
	once    bool      // the group has answered since this sidecar was started
	asks    bool
}

// confirmWithin is for slow disks, too: the answer is in the log of a majority.
const confirmWithin = 10 * time.Second

// confirm asks the group once after each start of mysqld, whoever is the primary: a replica
// that is promoted then takes writes at once. Load balancers do not wait for the answer.
func (l *Loop) confirm(ctx context.Context, attempts *sync.WaitGroup) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.confirmations.asks || l.confirmed() {
		return
	}
	started := l.started()
	l.confirmations.asks = true
	attempts.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, confirmWithin)
		defer cancel()
		err := l.o.Leases.ReadBarrier(ctx)
		if err == nil {
			l.MarkPrimaryConfirmed(started)
		} else {
			l.o.Logger.Debug("could not confirm the primary with the cluster", "error", err)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.confirmations.asks = false
	})
}

// MarkPrimaryConfirmed notes that the record of the primary holds for the mysqld that was started then, by
// the word of the group or of an operator; zero: it is not known when that was.
func (l *Loop) MarkPrimaryConfirmed(started time.Time) {
	l.mu.Lock()
	if l.confirmations.once = true; !started.IsZero() {
		l.confirmations.started = started
	}
	l.mu.Unlock()
	if l.o.SaveConfirmed != nil && !started.IsZero() {
		l.o.SaveConfirmed(started)
	}
}

// started is when mysqld was, zero where it has answered no look of this process: a full
// server may be an old one, or one that has just come up.
func (l *Loop) started() time.Time {
	if l.obs.Reachable {
		return l.obs.StartedAt
	}
	return l.lastSeen.StartedAt
}

func (l *Loop) confirmed() bool {
	if started := l.started(); !started.IsZero() {
		return state.SameStart(l.confirmations.started, started)
	}
	return l.confirmations.once
}

// outdated are the conditions in which the record does not count for who wants to write, though it
// names this node.
func (l *Loop) outdated(v state.View, group model.LeaseState) []state.Condition {
	switch {
	case group.Refused != "":
		return []state.Condition{{ID: state.Removed}}
	case !l.confirmed():
		return []state.Condition{{ID: state.PrimaryUnconfirmed}}
	}
	return l.memory.RestartConditions(v, l.obs.At, l.o.Policy().MaxReportAge)
}
