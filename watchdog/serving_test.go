package watchdog

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestServing checks the health checks' results for a node in each state.
func TestServing(t *testing.T) {
	type asked struct {
		Observation state.Observation
		Doubts      []state.Condition
		Progress    *state.Progress
		since       time.Duration // it has been seen so
		beside      bool          // another node accepts writes
	}
	serving := func(node string, change func(*asked)) state.Serving {
		a := asked{Observation: twoNodeLoop(node, nil).obs}
		if change != nil {
			change(&a)
		}
		l := twoNodeLoop(node, func(nodes map[string]state.NodeView) {
			if a.beside {
				nodes["db3"] = state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: "db3", Reachable: true, Writable: true}}
			}
		})
		l.opts.Facts, l.opts.Healer = Fixed(pass.Facts{DataConditions: a.Doubts}), &fakeCollaborators{progress: a.Progress}
		l.assess(a.Observation, nil, time.Now().Add(-a.since))
		return l.Serving()
	}
	replica := func(change func(*asked)) state.Serving { return serving("db2", change) }
	primary := func(change func(*asked)) state.Serving { return serving("db1", change) }
	step := func(trigger string, step state.Step, waits string) func(*asked) {
		return func(s *asked) { s.Progress = &state.Progress{Trigger: trigger, Step: step, WaitingFor: waits} }
	}
	away := func(since time.Duration) func(*asked) {
		return func(s *asked) {
			s.Observation.Sources[0].Receiver.Running, s.Observation.Sources[0].Lag, s.since = state.ThreadConnecting, state.Lag{}, since
		}
	}
	const yes = ""
	for name, c := range map[string]struct {
		s                state.Serving
		replica, primary string // words of the refusal
	}{
		"a healthy replica":                       {replica(nil), yes, "not the primary: replicates from db1"},
		"the primary":                             {primary(nil), "not a replica", yes},
		"a primary that is read-only":             {primary(func(s *asked) { s.Observation.ReadOnly = true }), "read-only", "read-only"},
		"the same, as a Group Replication member": {primary(func(s *asked) { s.Observation.ReadOnly, s.Observation.GroupMember = true, true }), "not a replica", "read-only"},
		"two writable nodes":                      {primary(func(s *asked) { s.beside = true }), "not a replica", "several nodes"},
		"an outdated probe":                       {replica(func(s *asked) { s.Observation.At = time.Now().Add(-30 * time.Second) }), "not responded for 30s", "not responded for 30s"},
		"a dead server":                           {replica(func(s *asked) { Down(&s.Observation) }), "is not responding", "is not responding"},
		"in offline_mode":                         {replica(func(s *asked) { s.Observation.OfflineMode = true }), "offline_mode", "offline_mode"},
		"full":                                    {replica(func(s *asked) { s.Observation.Connections, s.Observation.MaxConnections = 151, 151 }), "clients cannot connect", "not the primary"},
		"a full primary":                          {primary(func(s *asked) { s.Observation.Connections, s.Observation.MaxConnections = 151, 151 }), "clients cannot connect", yes},
		"behind":                                  {replica(func(s *asked) { s.Observation.Sources[0].Lag.Behind = 11 * time.Second }), "11s behind (limit 10s)", "not the primary"},
		"a lag that is not known":                 {replica(func(s *asked) { s.Observation.Sources[0].Lag = state.Lag{} }), "lag is unknown", "not the primary"},
		"the source is down for a moment":         {replica(away(4 * time.Second)), yes, "not the primary"},
		"the source is down for long":             {replica(away(14 * time.Second)), "14s behind", "not the primary"},
		"behind when the source left": {replica(func(s *asked) {
			away(4 * time.Second)(s)
			s.Observation.Sources[0].Lag = state.Lag{Behind: time.Minute, Known: true}
		}), "1m behind", "not the primary"},
		"delayed when the source left": {replica(func(s *asked) {
			away(4 * time.Second)(s)
			s.Observation.Sources[0].Delay = time.Hour
		}), "1h behind", "not the primary"},
		"a receiver that gave up its source": {replica(func(s *asked) {
			away(4 * time.Second)(s)
			s.Observation.Sources[0].Receiver = state.ThreadStatus{Running: state.ThreadStopped, Errno: 2003, Message: "error connecting to source"}
		}), yes, "not the primary"},
		"a receiver that an operator stopped": {replica(func(s *asked) { s.Observation.Sources[0].Receiver.Running = state.ThreadStopped }), "is not running", "not the primary"},
		"rows that are being repaired":        {replica(func(s *asked) { s.Doubts = []state.Condition{{ID: state.RepairUnfinished}} }), "row repair unfinished", "not the primary"},
		"copying":                             {replica(step(state.TriggerAuto, state.StepStage, "")), yes, "not the primary"},
		"about to be exchanged":               {replica(step(state.TriggerAuto, state.StepTestStart, "")), "being swapped", "being swapped"},
		"a finished clone that waits":         {replica(step(state.TriggerManual, state.StepStop, "no quorum")), yes, "not the primary"},
		"the new server, not yet verified":    {replica(step(state.TriggerAuto, state.StepVerify, "")), "being swapped", "being swapped"},
		"going back":                          {replica(step(state.TriggerRollback, state.StepPreflight, "")), "being swapped", "being swapped"},
		"wiped first":                         {replica(step(state.TriggerManual, state.StepWipe, "")), "being swapped", "being swapped"},
		"a drill, which never touches anyone": {replica(step(state.TriggerDrill, state.StepTestStart, "")), yes, "not the primary"},
	} {
		for what, is := range map[string][2]string{"replica": {c.s.WhyNotReplica(c.s.MaxLag), c.replica}, "primary": {c.s.WhyNotPrimary(), c.primary}} {
			if got, want := is[0], is[1]; (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("%s as a %s: %q, want %q", name, what, got, want)
			}
		}
	}
}

// TestHealthChecksQuoteNoData matters because the checks are unauthenticated, and an error message may contain a row.
func TestHealthChecksQuoteNoData(t *testing.T) {
	l := twoNodeLoop("db2", nil)
	l.obs.Sources[0].Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: 1062, Message: "Duplicate entry 'alice' for key"}
	l.assess(l.obs, nil, time.Now())
	s := l.Serving()
	if got := s.WhyNotReplica(time.Minute); got != "replication is not running: divergent (duplicate-key)" {
		t.Error(got)
	}
}

// twoNodeLoop returns the loop of one node in a cluster of the primary db1 and the replica db2.
func twoNodeLoop(node string, change func(nodes map[string]state.NodeView)) *Loop {
	nodes := map[string]state.NodeView{
		"db1": {Alive: true, HasReport: true, Report: state.Report{Node: "db1", SQLAddress: "db1:3306", ServerUUID: "one", Writable: true, Reachable: true}},
		"db2": {Alive: true, HasReport: true, Report: state.Report{Node: "db2", SQLAddress: "db2:3306", ServerUUID: "two", Reachable: true, Channels: 1, SourceUUID: "one"}},
	}
	if change != nil {
		change(nodes)
	}
	known := &fakeCollaborators{view: state.View{Self: node, Nodes: nodes}}
	l := &Loop{opts: LoopOptions{Latest: pass.NewLatest(), Node: node, Policy: Fixed(policy.Policy{MaxReportAge: 8 * time.Second}), Limits: Fixed(state.Limits{MaxLag: 10 * time.Second}),
		Cluster: known, Healer: known, Leases: known, Logger: slog.New(slog.DiscardHandler)}}
	l.obs = HealthyObservation(func(o *state.Observation) {
		o.At = time.Now()
		if node == "db1" {
			o.Sources, o.ReadOnly, o.SuperReadOnly = nil, false, false
		}
	})
	l.assess(l.obs, nil, l.obs.At)
	return l
}

// TestInconclusiveProbeKeepsThePrimaryServing covers a probe that times out, and a sidecar account that all nodes
// reject at once.
func TestInconclusiveProbeKeepsThePrimaryServing(t *testing.T) {
	for name, c := range map[string]struct {
		trouble          state.ProbeFailure
		since            time.Duration
		primary, replica string
	}{
		"down":               {state.FailureDown, time.Second, "is not responding", "is not responding"},
		"slow":               {state.FailureHung, time.Second, "", ""},
		"hung":               {state.FailureHung, 9 * time.Second, "not responded for 9s", "not responded for 9s"},
		"denied":             {state.FailureDenied, time.Second, "", ""},
		"denied for an hour": {state.FailureDenied, time.Hour, "", "its replication lag is unknown"},
		"full":               {state.FailureFull, time.Second, "", "clients cannot connect"},
		"full for an hour":   {state.FailureFull, time.Hour, "", "clients cannot connect"},
	} {
		ask := func(node string) state.Serving {
			l := twoNodeLoop(node, func(nodes map[string]state.NodeView) {
				n := nodes[node]
				n.Reachable, n.Writable = false, false
				nodes[node] = n
			})
			l.lastReachable.At = time.Now().Add(-c.since)
			l.assess(state.Observation{At: time.Now(), Failure: c.trouble}, nil, time.Now())
			return l.Serving()
		}
		primary, replica := ask("db1"), ask("db2")
		for what, is := range map[string][2]string{"primary": {primary.WhyNotPrimary(), c.primary}, "replica": {replica.WhyNotReplica(time.Minute), c.replica}} {
			if got, want := is[0], is[1]; (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("a %s that is %s: %q, want %q", what, name, got, want)
			}
		}
	}
}

func TestUnprobedPrimaryStopsServingOnceAnotherIsWritable(t *testing.T) {
	l := twoNodeLoop("db1", func(nodes map[string]state.NodeView) {
		primary, replica := nodes["db1"], nodes["db2"]
		primary.Reachable, primary.Writable = false, false
		replica.Writable, replica.Channels, replica.SourceUUID = true, 0, ""
		nodes["db1"], nodes["db2"] = primary, replica
	})
	l.assess(state.Observation{At: time.Now(), Failure: state.FailureDenied}, nil, time.Now())
	s := l.Serving()
	if got := s.WhyNotPrimary(); !strings.Contains(got, "several nodes are writable: db1, db2") {
		t.Error(got)
	}
}

// TestServingBesideAWritableReplica checks that a replica with read_only accidentally off takes no writes away from the
// primary, unless it may have been promoted.
func TestServingBesideAWritableReplica(t *testing.T) {
	for name, c := range map[string]struct {
		change func(n *state.NodeView, nodes map[string]state.NodeView)
		clear  bool
	}{
		"it replicates":    {func(*state.NodeView, map[string]state.NodeView) {}, true},
		"it was stopped":   {func(n *state.NodeView, _ map[string]state.NodeView) { n.BothStopped = true }, false},
		"it has no source": {func(n *state.NodeView, _ map[string]state.NodeView) { n.Channels, n.SourceUUID = 0, "" }, false},
		"it has a replica": {func(_ *state.NodeView, nodes map[string]state.NodeView) {
			nodes["db3"] = state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: "db3", Reachable: true, Channels: 1, SourceUUID: "two"}}
		}, false},
	} {
		for _, node := range []string{"db1", "db2"} {
			s := twoNodeLoop(node, func(nodes map[string]state.NodeView) {
				n := nodes["db2"]
				n.Writable = true
				c.change(&n, nodes)
				nodes["db2"] = n
			}).Serving()
			s.Observation.ReadOnly, s.Observation.SuperReadOnly = false, false
			if got := s.WhyNotPrimary(); (got == "") != (c.clear && node == "db1") {
				t.Errorf("%s, %s: %q", name, node, got)
			}
		}
	}
}

// TestFlawedReplicaServesReads also applies once the primary is gone. The promotion planner decides whether the replica
// may be promoted.
func TestFlawedReplicaServesReads(t *testing.T) {
	for found, flawed := range map[state.ID]bool{
		state.RowsExtra: false, state.RowsUnverified: false, state.ErrantTransactions: false,
		state.ObjectsMissing: true, state.RowsDiffer: true, state.HistoryLost: true, state.DiscardedHistory: true,
	} {
		l := twoNodeLoop("db2", nil)
		l.opts.Facts = Fixed(pass.Facts{DataConditions: []state.Condition{{ID: found, Quoted: "secret"}}})
		for _, receiver := range []state.Thread{state.ThreadRunning, state.ThreadConnecting} {
			obs := l.obs
			obs.Sources = slices.Clone(obs.Sources)
			obs.Sources[0].Receiver.Running = receiver
			l.assess(obs, nil, obs.At)

			s := l.Serving()
			if got := s.WhyNotReplica(time.Hour); got != "" {
				t.Errorf("%s, receiver %s: clients are sent away: %s", found, receiver, got)
			}
			if flaw := s.DataDefect(); (flaw != "") != flawed || strings.Contains(flaw, "secret") {
				t.Errorf("%s, receiver %s: it says %q of its data", found, receiver, flaw)
			}
		}
	}
}

// endedRebuild is a healer whose last rebuild has just replaced the server.
type endedRebuild struct {
	fakeCollaborators
	ended state.Stamp
}

func (h *endedRebuild) Last() model.Record {
	return model.Record{Outcome: model.Healed, Trigger: state.TriggerManual, Method: "clone", Ended: h.ended}
}

func TestRebuiltServerGetsNoReadsBeforeItIsProbed(t *testing.T) {
	l := twoNodeLoop("db2", nil)
	l.opts.Healer = &fakeCollaborators{}
	l.assess(l.obs, nil, time.Now())

	l.opts.Healer = &endedRebuild{ended: state.StampOf(time.Now())}
	if serving := l.Serving(); serving.WhyNoReads(time.Minute) == "" {
		t.Error("it gets reads on the strength of a probe of the old server")
	}

	l.assess(l.obs, nil, time.Now())
	if serving := l.Serving(); serving.WhyNoReads(time.Minute) != "" {
		t.Errorf("after a probe: %s", serving.WhyNoReads(time.Minute))
	}
}
