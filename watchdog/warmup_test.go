package watchdog

import (
	"strings"
	"testing"
	"time"

	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// loadingBufferPool returns the loop of a node that has loaded its buffer pool for uptime. db3 is a warm replica until
// change says otherwise.
func loadingBufferPool(node string, uptime, timeout time.Duration, change func(*state.NodeView)) *Loop {
	l := twoNodeLoop(node, func(nodes map[string]state.NodeView) {
		db3 := state.NodeView{Alive: true, HasReport: true, Report: state.Report{
			Node: "db3", SQLAddress: "db3:3306", ServerUUID: "three", Reachable: true, Channels: 1, SourceUUID: "one",
			Class: state.ClassHealthy, LagSeconds: new(0.0),
		}}
		if change != nil {
			change(&db3)
		}
		nodes["db3"] = db3
	})
	l.opts.Limits = Fixed(state.Limits{MaxLag: 10 * time.Second, WarmUpTimeout: timeout})

	obs := l.obs
	obs.LoadingBufferPool, obs.StartedAt = true, obs.At.Add(-uptime)
	l.assess(obs, nil, obs.At)
	return l
}

func TestWarmingReplicaServesUnlessAWarmOneDoes(t *testing.T) {
	with := func(id state.ID) func(*state.NodeView) {
		return func(n *state.NodeView) { n.Conditions = []state.Condition{{ID: id}} }
	}
	for name, c := range map[string]struct {
		uptime, timeout time.Duration
		db3             func(*state.NodeView)
		withheld        bool
	}{
		"db3 is warm":        {time.Second, time.Minute, nil, true},
		"the timeout passed": {time.Minute, time.Minute, nil, false},
		"waiting is off":     {0, 0, nil, false},
		"db3 warms up too":   {time.Second, time.Minute, func(n *state.NodeView) { n.WarmingUp = true }, false},
		"db3 is unreachable": {time.Second, time.Minute, func(n *state.NodeView) { n.Alive = false }, false},
		"db3 lags":           {time.Second, time.Minute, func(n *state.NodeView) { n.LagSeconds = new(11.0) }, false},
		"db3 has no lag":     {time.Second, time.Minute, func(n *state.NodeView) { n.LagSeconds = nil }, false},
		"db3 restarts":       {time.Second, time.Minute, with(state.Restarting), false},
		"db3 is stopped":     {time.Second, time.Minute, with(state.NotReplicating), false},
		"db3 is swapped": {time.Second, time.Minute, func(n *state.NodeView) {
			n.Progress = &state.Progress{Trigger: state.TriggerManual, Step: state.StepTestStart}
		}, false},
	} {
		s := loadingBufferPool("db2", c.uptime, c.timeout, c.db3).Serving()
		if reason := s.WhyNoReads(s.MaxLag); (reason != "") != c.withheld || c.withheld && !strings.Contains(reason, "warming-up") {
			t.Errorf("%s: /replica says %q", name, reason)
		}
	}
}

func TestWarmingUpBlocksNothingElse(t *testing.T) {
	primary := loadingBufferPool("db1", time.Second, time.Minute, nil).Serving()
	if primary.WhyNotPrimary() != "" || primary.State.Has(state.WarmingUp) {
		t.Errorf("the primary has %v", primary.State.Conditions)
	}

	l := loadingBufferPool("db2", time.Second, time.Minute, nil)
	replica := l.Serving()
	replica.State.Direct = true
	uses := state.Promote | state.PromoteFirst | state.CountAsServing | state.Donate | state.HoldOnlyCopy
	if !replica.State.Has(state.WarmingUp) || replica.State.May(uses) != state.Yes || replica.WhyNotReplica(replica.MaxLag) != "" {
		t.Errorf("the replica has %v", replica.State.Conditions)
	}

	if report := l.memory.Report(l.state, nil, l.obs, l.obs, l.obs.At); !report.WarmingUp {
		t.Errorf("release 0.6 gets %+v", report)
	}
}
