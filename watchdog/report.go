package watchdog

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// Report returns this node's current gossip report.
func (l *Loop) Report() state.Report { return l.reportWith(new(callOptional(l.opts.Facts))) }

func (l *Loop) reportWith(facts *pass.Facts) state.Report {
	rebuild := l.opts.Healer.Progress()

	l.mu.Lock()
	defer l.mu.Unlock()

	l.reportSeq++
	report := l.memory.Report(l.state, rebuild, l.obs, l.lastReachable, time.Now())
	report.Node = l.opts.Node
	report.Seq = l.reportSeq
	report.Zone = l.opts.Zone
	report.MayDonate = l.opts.MayDonate
	report.Backup = l.opts.Backup
	report.Epoch = l.epoch

	report.Log = facts.CurrentBinlog
	report.Purges = facts.UpcomingPurges
	report.NoData = facts.NoData && !report.Reachable
	report.Dataless = state.LastGTIDsOf(facts.Dataless.GTIDs, report.ServerUUID)
	report.CannotConnectTo = facts.CannotConnectTo
	report.ThreadHolders = facts.ThreadHolders
	report.VirtualIP = facts.VirtualIP
	report.CloneObstacle = facts.CloneObstacle
	report.Readiness = facts.Readiness

	if rebuild == nil {
		report.Outlook = l.outlookLocked(time.Now())
	}
	if report.Channels == 1 {
		report.RowsVerifiedAt = facts.Rows.VerifiedAt
	}
	return report
}

// Serving returns what the health checks need to decide whether clients may use this node.
func (l *Loop) Serving() state.Serving {
	return l.servingIn(l.opts.Cluster.View(), l.opts.Leases.State)
}

// servingIn calls readCluster only on the primary, because health checks are frequent.
func (l *Loop) servingIn(view state.View, readCluster func() model.ConsensusState) state.Serving {
	rebuild := l.opts.Healer.Progress()
	recordedPrimary := view.Primary.Matches(view.Nodes[l.opts.Node])
	var cluster model.ConsensusState
	if recordedPrimary {
		cluster = readCluster()
	}
	busy := l.IgnoresProbes()
	lastRebuild := l.opts.Healer.Last()

	l.mu.Lock()
	defer l.mu.Unlock()

	// A clone has just replaced the data, but the state may still be that of the old mysqld, whose buffer pool was
	// warm. So treat the rebuild as still running until the next probe.
	dataReplaced := lastRebuild.Outcome == model.Healed && !lastRebuild.ClonesNothing()
	if rebuild == nil && dataReplaced && lastRebuild.Ended != l.lastRebuildEnd {
		rebuild = &state.Progress{Trigger: lastRebuild.Trigger, Step: state.StepSettle}
	}

	serving := state.Serving{
		Node:        l.opts.Node,
		Now:         time.Now(),
		MaxAge:      l.opts.Policy().MaxReportAge,
		MaxLag:      l.opts.Limits().MaxLag,
		Observation: l.obs,
		State:       l.state,
		View:        view,
	}

	// A probe that timed out under load, or whose login was refused, says nothing about what clients experience. So use
	// the last successful probe instead, unless mysqld is down, or has restarted or been set read-only since.
	inconclusive := l.state.Is(state.Unresponsive) && !l.state.Is(state.Dead)
	if inconclusive && l.memory.LastProbeOutdated() {
		serving.State = serving.State.With(state.Condition{ID: state.ChangedUnobserved})
	} else if inconclusive {
		serving.Observation = l.lastReachable
		serving.State = l.lastReachableState
	}

	if recordedPrimary {
		serving.State = serving.State.With(l.staleRecordConditionsLocked(view, cluster)...)
		if busy {
			serving.State = serving.State.With(state.Condition{ID: state.ChangingReadOnly})
		}
	}
	return serving.Refreshed(l.obs.Failure, rebuild)
}

// confirmPrimary asks the other sidecars which node is the primary, so that a quorum confirms it. That is needed after
// each start of mysqld, because the local copy of the Raft record may be out of date by then.
func (l *Loop) confirmPrimary(ctx context.Context, tasks *sync.WaitGroup) {
	l.mu.Lock()
	run := l.runLocked()
	l.mu.Unlock()

	l.opts.Confirmer.Confirm(ctx, tasks, run)
}

// runLocked returns the mysqld that answered the last successful probe. It is zero if no probe has succeeded since this
// sidecar started: a mysqld that refuses probes, as at max_connections, may have run for months or have just restarted.
func (l *Loop) runLocked() state.Run { return l.lastReachable.Run() }

// staleRecordConditionsLocked returns the reasons why clients must not write to this node, although the local copy of
// the Raft record names it as the primary. Each is a sign that the copy may be out of date.
func (l *Loop) staleRecordConditionsLocked(view state.View, cluster model.ConsensusState) []state.Condition {
	switch {
	case cluster.Refused != "":
		return []state.Condition{{ID: state.Removed}}
	case !l.opts.Confirmer.Confirmed(l.runLocked()):
		return []state.Condition{{ID: state.PrimaryUnconfirmed}}
	}
	return l.memory.RestartConditions(view, l.obs.At, l.opts.Policy().MaxReportAge)
}
