package watchdog

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Report is what this node tells the others now.
func (l *Loop) Report() state.Report {
	progress, log := l.o.Healer.Progress(), ""
	if l.o.CurrentBinlog != nil {
		log = l.o.CurrentBinlog()
	}
	var purges map[string]state.Stamp
	if l.o.UpcomingPurges != nil {
		purges = l.o.UpcomingPurges()
	}
	var proven state.Stamp
	if l.o.RowsVerifiedAt != nil {
		proven = l.o.RowsVerifiedAt()
	}
	var dataless model.DatalessGTIDs
	if l.o.Dataless != nil {
		dataless = l.o.Dataless()
	}
	noData := l.noData()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seq++
	r := l.memory.Report(l.state, progress, l.obs, l.lastSeen, time.Now())
	r.Node, r.Seq, r.Zone, r.MayDonate = l.o.Node, l.seq, l.o.Zone, l.o.MayDonate
	r.Log, r.Purges, r.NoData, r.Epoch = log, purges, noData && !r.Reachable, l.epoch
	r.Dataless = state.LastGTIDsOf(dataless.GTIDs, r.ServerUUID)
	if l.o.Readiness != nil {
		r.Readiness = l.o.Readiness()
	}
	if progress == nil {
		r.Outlook = l.outlook(time.Now())
	}
	if r.Channels == 1 {
		r.RowsVerifiedAt = proven
	}
	return r
}

// Serving judges by the last look at which the server answered, unless it is down. A
// look that takes too long under heavy load, or an account of the watchdog's own that
// is refused, says nothing of what clients find.
func (l *Loop) Serving() state.Serving {
	view, progress, group := l.o.Cluster.View(), l.o.Healer.Progress(), model.LeaseState{}
	recorded := view.Primary.Matches(view.Nodes[l.o.Node])
	if recorded {
		group = l.o.Leases.State()
	}
	held := l.Busy()
	l.mu.Lock()
	defer l.mu.Unlock()
	s := state.Serving{Node: l.o.Node, Now: time.Now(), MaxAge: l.o.Policy().MaxReportAge, MaxLag: l.o.Limits().MaxLag, Observation: l.obs, State: l.state, View: view}
	if l.state.Is(state.Unresponsive) && !l.state.Is(state.Dead) {
		s.Observation, s.State = l.lastSeen, l.lastState
	}
	if recorded {
		s.State = s.State.With(l.staleRecordConditionsLocked(view, group)...)
	}
	if recorded && held {
		s.State = s.State.With(state.Condition{ID: state.ChangingReadOnly})
	}
	return s.Refreshed(l.obs.Failure, progress)
}

// confirmPrimary has the primary record confirmed for the current run of mysqld.
func (l *Loop) confirmPrimary(ctx context.Context, tasks *sync.WaitGroup) {
	l.mu.Lock()
	startedAt := l.serverStartLocked()
	l.mu.Unlock()

	l.o.Confirmer.Confirm(ctx, tasks, startedAt)
}

// serverStartLocked returns when mysqld started. It is zero if no probe of this process has succeeded:
// a server at max_connections may have run for months, or may have just restarted.
func (l *Loop) serverStartLocked() time.Time {
	if l.obs.Reachable {
		return l.obs.StartedAt
	}
	return l.lastSeen.StartedAt
}

// staleRecordConditionsLocked returns the reasons why writers must not be sent to this node, although
// its copy of the primary record names it.
func (l *Loop) staleRecordConditionsLocked(view state.View, cluster model.LeaseState) []state.Condition {
	switch {
	case cluster.Refused != "":
		return []state.Condition{{ID: state.Removed}}
	case !l.o.Confirmer.Confirmed(l.serverStartLocked()):
		return []state.Condition{{ID: state.PrimaryUnconfirmed}}
	}
	return l.memory.RestartConditions(view, l.obs.At, l.o.Policy().MaxReportAge)
}
