package watchdog

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// formatDescription formats a node's description as the CLI does.
func formatDescription(s state.Description) string {
	return strings.TrimSuffix(s.Detail+" -> "+s.Hint, " -> ")
}

// loopWithDecision returns a loop whose last decision was d.
func loopWithDecision(in policy.Input, d model.Decision) *Loop {
	return &Loop{opts: LoopOptions{Node: in.View.Self, Policy: Fixed(in.Policy)}, state: in.State, decision: d}
}

// statusDescription returns what `resilver status` says about a loop's node.
func statusDescription(l *Loop) state.Description {
	return l.state.DescribeNode(l.opts.Node, l.outlookLocked(Now)...)
}

// TestOutlook checks that status says in one line what is wrong with a node, why it is not being rebuilt, and how to
// fix that.
func TestOutlook(t *testing.T) {
	const fault = "replication stopped at a missing row; "
	var last state.Observation
	dies := func(in *policy.Input, was state.Observation) {
		in.State, last = AssessOnce(HealthyObservation(Down)).State, was
	}
	for _, c := range []struct {
		name  string
		spoil func(*policy.Input)
		want  string // all of it, but where it has …
	}{
		{"nothing in the way", func(*policy.Input) {}, fault + "resilver is about to repair or rebuild it"},
		{"healthy", func(in *policy.Input) { in.State = InState("") }, ""},
		{"lagging", func(in *policy.Input) {
			in.State = InState("").With(state.Condition{ID: state.Lagging, Lag: 90, Limit: 30})
		}, "replication is 1m30s behind (limit 30s)"},
		{"too early", func(in *policy.Input) { in.State.Since = state.StampOf(Now) }, fault + "unless it recovers, resilver will repair or rebuild it at " + state.StampOf(Now.Add(time.Minute)).String()},
		{"too early, and a guard", func(in *policy.Input) {
			in.State.Since, in.Lease.Breaker = state.StampOf(Now), model.Breaker{Open: true, Reason: "db3 failed"}
		}, fault + "the rebuild is blocked by safety check breaker: …db3 failed -> find the cause in `resilver history`, then run `resilver ack`…"},
		{"two guards", func(in *policy.Input) { in.Policy.Exclude, in.Facts.FreeBytes = true, 0 }, "…(other failed checks: 1; see `resilver plan` on db2)"},
		{"no rebuild fixes it", func(in *policy.Input) { in.State = InState(state.ThreadsStopped) }, "both replication threads are stopped without an error -> run `START REPLICA` on db2"},
		{"it recovers", func(in *policy.Input) { in.State = InState(state.Recovering) }, "replication is running again… -> no action is needed"},
		{"a dead primary", func(in *policy.Input) {
			in.View.Self = "db1"
			dies(in, state.Observation{Reachable: true})
		}, "mysqld is not responding: connection refused; resilver never rebuilds the primary -> fix mysqld on db1, or promote another node first"},
		{"a primary that hangs", func(in *policy.Input) { in.View.Self, in.State = "db1", InState(state.ProbeTimedOut) }, "…never rebuilds the primary -> check the error log and `SHOW PROCESSLIST`…"},
		{"a read-only primary", func(in *policy.Input) { in.View.Self, in.State = "db1", InState(state.NoSource) }, "…resilver never rebuilds the primary -> run `resilver open` on db1…"},
		{"a half-repaired primary", func(in *policy.Input) {
			in.View.Self, in.State = "db1", InState(state.RepairUnfinished)
			in.State.Role = state.RolePrimary
		}, "…then run `resilver accept db1`; `accept` discards transactions that only other nodes have, so first run `resilver rejoin` on any node with errant transactions to archive them"},
		{"a former primary, by an older record", func(in *policy.Input) {
			in.View.Self, in.State = "db1", InState(state.FormerPrimary)
			in.State.Escalation = state.Escalation{Remedy: state.RemedyWait}
		}, "…not replicating -> run `resilver rejoin` on db1…"},
		{"the primary from before a restore, without room", func(in *policy.Input) {
			in.State, in.Facts.FreeBytes = InState(state.PredatesRestore).With(state.Condition{ID: state.FormerPrimary}), 0
		}, "…the rebuild is blocked by safety check disk-space: …"},
		{"a dead former primary", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" })
			dies(in, state.Observation{Reachable: true})
		}, "…-> start mysqld on db2; if it cannot be started, move its datadir aside…"},
		{"a former primary in crash recovery", func(in *policy.Input) {
			Change(in.View, "db2", func(n *state.NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" })
			starting := HealthyObservation(Down)
			starting.Host = &state.HostStatus{Service: &state.ServiceStatus{PID: 7}}
			in.State, last = AssessOnce(starting).State, state.Observation{Reachable: true}
		}, "…-> wait if it is still starting…"},
		{"a dead replica", func(in *policy.Input) { dies(in, ReplicaObservation()) }, "…refused -> start mysqld on db2; if it does not start, run `resilver rebuild`…"},
		{"no room", func(in *policy.Input) {
			in.State = InState(state.Resource)
			in.State.Escalation = state.Escalation{Remedy: state.RemedyWait}
		}, "…-> free disk space or memory on db2"},
	} {
		in := Broken()
		last = state.Observation{}
		c.spoil(&in)
		l := loopWithDecision(in, policy.Decide(in, Now))
		l.lastReachable = last
		if got := formatDescription(statusDescription(l)); !regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(c.want), "…", ".*") + "$").MatchString(got) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// TestOutlookWhileThreadsAreRestarted checks that status still asks an operator to fix the cause, unless a rebuild will
// follow.
func TestOutlookWhileThreadsAreRestarted(t *testing.T) {
	for reason, want := range map[state.ID]string{
		state.AccessDenied: "fix the replication account on the source", state.Stalled: "check the source's error log",
		state.Interrupted: "", state.RelayLog: "",
	} {
		in := Broken()
		in.State = InState(reason)
		l := loopWithDecision(in, policy.Decide(in, Now))
		if got := statusDescription(l); !strings.Contains(got.Detail, "resilver restarts replication") || !strings.HasPrefix(got.Hint, want) || (got.Hint == "") != (want == "") || l.Diagnosis().Hint != got.Hint {
			t.Errorf("%s: %+v, and in a plan %q; want %q", reason, got, l.Diagnosis().Hint, want)
		}
	}
}

// TestOutlookIgnoresOutdatedDecisions checks that an old decision is not shown for threads that run again, and that no
// manual fix is advised before the first decision on a fault that a rebuild fixes.
func TestOutlookIgnoresOutdatedDecisions(t *testing.T) {
	in := Broken()
	if got := formatDescription(statusDescription(loopWithDecision(in, model.Decision{}))); got != "replication stopped at a missing row; resilver is choosing a recovery action" {
		t.Error(got)
	}
	in.State = InState(state.Recovering)
	if got := formatDescription(statusDescription(loopWithDecision(in, model.Decision{Remedy: state.RemedyRefetch}))); got != "replication is running again, but the recovery is not confirmed yet -> no action is needed" {
		t.Error(got)
	}
}

// TestWastedClonesBackOff checks that a repeatedly wasted clone waits for a cooldown that grows each time.
func TestWastedClonesBackOff(t *testing.T) {
	for _, c := range []struct {
		before    int
		untouched bool
		bytes     int64
		fault     string
		want      time.Duration
	}{
		{0, false, 0, "", 2 * time.Second}, {1, true, 0, "", 4 * time.Second}, {1, false, 0, "", 10 * time.Minute}, {2, false, 0, "", 20 * time.Minute},
		{10, true, 0, "", 10 * time.Minute}, {10, false, 0, "", 10 * time.Minute << 9},
		{1, true, 1 << 30, "", 10 * time.Minute},       // the network was cut again
		{1, true, 1 << 30, "it died", 4 * time.Second}, // the next donor gets its turn
	} {
		if got := backoffAfter(model.Record{NotAttempted: c.untouched, Bytes: c.bytes, DonorFault: c.fault}, c.before, 10*time.Minute); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
	l := &Loop{opts: LoopOptions{Policy: Fixed(Broken().Policy)}, state: Broken().State, decision: policy.Decide(Broken(), Now), cancelReason: "a session is in the way", notBefore: Now.Add(time.Minute)}
	if got, want := formatDescription(statusDescription(l)), "replication stopped at a missing row; resilver will retry at "+state.StampOf(l.notBefore).String()+", because the last rebuild was aborted: a session is in the way"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestEmptyServerIsNotPromisedARepoint(t *testing.T) {
	current := state.State{Conditions: []state.Condition{{ID: state.Starting}}}
	current.Escalation.Remedy = state.RemedyRepoint

	if got := remedyOutlook(current, model.Decision{Remedy: state.RemedyRepoint}, time.Minute, "db1"); got.ID != "" {
		t.Errorf("the outlook is %s", got.ID)
	}
}
