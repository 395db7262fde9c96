package fence

import (
	"context"
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

func TestUnprotectedCommitsAreRemembered(t *testing.T) {
	const now = 20 * time.Second
	var (
		semiSyncOn  = probeResult{observation: observation{Observation: state.Observation{Reachable: true, SemiSync: state.SemiSync{On: true}}}}
		semiSyncOff = probeResult{observation: observation{Observation: state.Observation{Reachable: true}}}
		shutdown    = probeResult{shuttingDown: true}

		writable    = HolderState{SetWritableAt: time.Second}
		beingFenced = HolderState{SetWritableAt: time.Second, FencedAt: now - time.Second}
		fenced      = HolderState{SetWritableAt: time.Second, FencedAt: now - time.Second, ObservedAt: now - time.Second, NotWritable: true}
		justFenced  = HolderState{SetWritableAt: time.Second, FencedAt: now + time.Second, ObservedAt: now - time.Second, NotWritable: true}
	)

	for name, c := range map[string]struct {
		before HolderState
		result probeResult
		want   bool
	}{
		"semi-sync is on":                 {writable, semiSyncOn, false},
		"an operator turns it off":        {writable, semiSyncOff, true},
		"fencing turns it off":            {beingFenced, semiSyncOff, false},
		"the probe ran during fencing":    {justFenced, semiSyncOff, false},
		"made writable after fencing":     {fenced, semiSyncOff, true},
		"shut down with clients":          {writable, shutdown, true},
		"shut down without clients":       {writable, probeResult{shuttingDown: true, drained: true}, false},
		"shut down after fencing":         {fenced, shutdown, false},
		"killed because it is not fenced": {beingFenced, shutdown, false},
	} {
		// The standby process probes, and the sidecar asks later.
		store := FileStore{Dir: t.TempDir()}
		clock := func() time.Duration { return now }
		standby := NewLeaseHolder(Options{Standby: true, Store: store, Clock: clock})
		sidecar := NewLeaseHolder(Options{Store: store, Clock: clock})

		standby.own = c.before
		c.result.at = now
		standby.recordProbe(&LeaseConfig{TTL: 7 * time.Second}, c.result)
		if err := standby.publish(func(*HolderState) {}); err != nil {
			t.Fatal(err)
		}

		if got := !sidecar.UnprotectedAt().IsZero(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// observedNode is a Node that implements only Observe.
type observedNode struct {
	Node
	observe func() state.Observation
}

func (n observedNode) Observe(context.Context) state.Observation { return n.observe() }

// TestDrainedServerKeepsItsLastReport checks that the voters do not learn of the commits that a shutdown completes
// after it has disconnected their clients. They would block the failover.
func TestDrainedServerKeepsItsLastReport(t *testing.T) {
	store := FileStore{Dir: t.TempDir()}
	lease := &LeaseConfig{TTL: 7 * time.Second, Process: proc.Identity{PID: 7}}
	if err := store.Write(false, HolderState{}); err != nil {
		t.Fatal(err)
	}

	node := &observedNode{}
	holder := NewLeaseHolder(Options{Node: node, Store: store, DrainMark: store, Clock: func() time.Duration { return time.Minute }})
	holder.setLease(lease)

	for _, step := range []struct {
		executed      string
		offline       bool
		age           time.Duration // of the observation, which the sidecar may share with its loop
		drainedDuring bool          // the mark appears during the probe
		wantReported  string
		wantDrained   bool
	}{
		{executed: "serving", wantReported: "serving"},
		{executed: "being drained", drainedDuring: true, wantReported: "serving", wantDrained: true},
		{executed: "outdated", age: time.Second, wantReported: "serving", wantDrained: true},
		{executed: "drained", offline: true, wantReported: "serving", wantDrained: true},
		{executed: "called off", wantReported: "called off"},
	} {
		node.observe = func() state.Observation {
			if step.drainedDuring && store.MarkDrained(lease.Process) != nil {
				t.Error("cannot write the mark")
			}
			return state.Observation{At: time.Now().Add(-step.age), Reachable: true, Executed: step.executed, OfflineMode: step.offline}
		}
		holder.probe(t.Context(), lease)

		if got := holder.history.report(time.Minute).Executed; got != step.wantReported || holder.Drained() != step.wantDrained {
			t.Errorf("%s: reported %q, drained %t", step.executed, got, holder.Drained())
		}
	}
}
