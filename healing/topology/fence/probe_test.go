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

// observedNode is a Node that implements only Observe and CommitsInProgress.
type observedNode struct {
	Node
	observe    func() state.Observation
	committing int
}

func (n observedNode) Observe(context.Context) state.Observation { return n.observe() }

func (n observedNode) CommitsInProgress(context.Context) (int, error) { return n.committing, nil }

// TestReportOmitsCommitStuckInBinaryLog also checks that a completed commit is never taken back.
func TestReportOmitsCommitStuckInBinaryLog(t *testing.T) {
	store := FileStore{Dir: t.TempDir()}
	lease := &LeaseConfig{TTL: 7 * time.Second}
	node := &observedNode{}
	holder := NewLeaseHolder(Options{Node: node, Store: store, Clock: func() time.Duration { return time.Minute }})
	holder.setLease(lease)

	for _, step := range []struct {
		name, executed, want    string
		committing, skippedAcks int
		async                   bool
	}{
		{name: "first probe", executed: "0-1-1", committing: 1, want: "0-1-1"},
		{name: "nothing earlier is known", executed: "0-1-1", committing: 1, want: "0-1-1"},
		{name: "busy", executed: "0-1-2", committing: 1, want: "0-1-2"},
		{name: "the disk hangs", executed: "0-1-2", committing: 1, want: "0-1-1"},
		{name: "it still hangs", executed: "0-1-2", committing: 3, want: "0-1-1"},
		{name: "the commit completes", executed: "0-1-2", want: "0-1-2"},
		{name: "a later commit hangs before it has a GTID", executed: "0-1-2", committing: 1, want: "0-1-2"},
		{name: "busy again", executed: "0-1-3", committing: 1, want: "0-1-3"},
		{name: "the disk hangs again", executed: "0-1-3", committing: 1, want: "0-1-2"},
		{name: "semi-sync is turned off", executed: "0-1-3", committing: 1, async: true, want: "0-1-3"},
		{name: "semi-sync is back", executed: "0-1-4", committing: 1, want: "0-1-4"},
		{name: "the last commits may not have waited", executed: "0-1-4", committing: 1, want: "0-1-4"},
		{name: "a commit skips its wait", executed: "0-1-5", committing: 1, skippedAcks: 1, want: "0-1-5"},
		{name: "the disk hangs after that", executed: "0-1-5", committing: 1, skippedAcks: 1, want: "0-1-5"},
	} {
		semiSync := state.SemiSync{On: !step.async, Unacknowledged: step.skippedAcks}
		node.committing = step.committing
		node.observe = func() state.Observation {
			return state.Observation{At: time.Now(), Reachable: true, Flavor: "mariadb", Executed: step.executed, SemiSync: semiSync}
		}
		holder.probe(t.Context(), lease)

		if got := holder.history.report(time.Minute).Executed; got != step.want {
			t.Errorf("%s: reported %s, want %s", step.name, got, step.want)
		}
	}
}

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

func (*observedNode) View() state.View { return state.View{} }
