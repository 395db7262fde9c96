package watchdog

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// line is what is said of a node, as a terminal shows it.
func line(s state.Sentences) string { return strings.TrimSuffix(s.Detail+" -> "+s.Cure, " -> ") }

// looping is a loop that has come to that decision.
func looping(in Input, d Decision) *Loop {
	return &Loop{o: LoopOptions{Node: in.View.Self, Policy: fixed(in.Policy)}, state: in.State, decision: d}
}

// said is what `status` says of a loop's node.
func said(l *Loop) state.Sentences { return l.state.Say(l.outlook(now)...) }

// TestOutlook: `status` says in one line what is wrong with a node, why it is not being
// rebuilt, and what ends that.
func TestOutlook(t *testing.T) {
	const fault = "a row of its source is missing; "
	var last state.Observation
	dies := func(in *Input, was state.Observation) { in.State, last = once(seen(down)).State, was }
	for _, c := range []struct {
		name  string
		spoil func(*Input)
		want  string // all of it, but where it has …
	}{
		{"nothing in the way", func(*Input) {}, fault + "it is rebuilt in a moment"},
		{"healthy", func(in *Input) { in.State = inState("") }, ""},
		{"lagging", func(in *Input) { in.State = inState("").With(state.Condition{ID: state.Behind, Lag: 90, Limit: 30}) }, "1m30s behind, allowed are 30s"},
		{"too early", func(in *Input) { in.State.Since = state.StampOf(now) }, fault + "it is rebuilt at " + state.StampOf(now.Add(time.Minute)).String() + ", unless it recovers by itself"},
		{"too early, and a guard", func(in *Input) {
			in.State.Since, in.Lease.Breaker = state.StampOf(now), Breaker{Open: true, Reason: "db3 failed"}
		}, fault + "not rebuilt: breaker: …db3 failed -> read `resilver history`, then `resilver ack`…"},
		{"two guards", func(in *Input) { in.Policy.Exclude, in.Facts.Free = true, 0 }, "…(and 1 more, see `resilver plan` there)"},
		{"no copy cures it", func(in *Input) { in.State = inState(state.ThreadsStopped) }, "both threads are stopped without an error -> `START REPLICA` lets it go on"},
		{"it recovers", func(in *Input) { in.State = inState(state.Recovering) }, "threads run again… -> passes by itself"},
		{"a dead primary", func(in *Input) {
			in.View.Self = "db1"
			dies(in, state.Observation{Reachable: true})
		}, "mysqld does not answer: connection refused; this is the primary, which is never rebuilt -> mend it, or make another node the primary first"},
		{"a primary that hangs", func(in *Input) { in.View.Self, in.State = "db1", inState(state.NoAnswer) }, "…never rebuilt -> its error log and `SHOW PROCESSLIST`…"},
		{"a closed primary", func(in *Input) { in.View.Self, in.State = "db1", inState(state.NoSource) }, "…this is the primary, which is never rebuilt -> `resilver open` there…"},
		{"a half-repaired primary", func(in *Input) {
			in.View.Self, in.State = "db1", inState(state.HalfRepaired)
			in.State.Role = state.RolePrimary
		}, "…then `resilver accept db1`"},
		{"a former primary, by an older record", func(in *Input) {
			in.View.Self, in.State = "db1", inState(state.FormerPrimary)
			in.State.Turn = state.Turn{Rung: state.RungWait}
		}, "…has no source -> `resilver rejoin` there…"},
		{"a dead former primary", func(in *Input) {
			change(in.View, "db2", func(n *state.NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" })
			dies(in, state.Observation{Reachable: true})
		}, "…-> start mysqld; where it does not come up, initialise an empty server…"},
		{"a dead replica", func(in *Input) { dies(in, replicaObservation()) }, "…refused -> start mysqld; where it does not come up, `resilver rebuild`…"},
		{"no room", func(in *Input) {
			in.State = inState(state.Resource)
			in.State.Turn = state.Turn{Rung: state.RungWait}
		}, "…-> free some room"},
	} {
		in := broken()
		last = state.Observation{}
		c.spoil(&in)
		l := looping(in, Decide(in, now))
		l.lastSeen = last
		if got := line(said(l)); !regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(c.want), "…", ".*") + "$").MatchString(got) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// TestOutlookOfWhatIsTriedAgain: the threads are started again, and somebody has to mend the
// cause all the same, unless a copy follows.
func TestOutlookOfWhatIsTriedAgain(t *testing.T) {
	for reason, want := range map[state.ID]string{
		state.AccessDenied: "mend the replication account at the source", state.Stalled: "see what the source's error log says",
		state.Interrupted: "", state.RelayLog: "",
	} {
		in := broken()
		in.State = inState(reason)
		l := looping(in, Decide(in, now))
		if got := said(l); !strings.Contains(got.Detail, "replication is started again") || !strings.HasPrefix(got.Cure, want) || (got.Cure == "") != (want == "") || l.Diagnosis().Cure != got.Cure {
			t.Errorf("%s: %+v, and in a plan %q; want %q", reason, got, l.Diagnosis().Cure, want)
		}
	}
}

// TestOutlookOfAnOlderDecision: it says nothing of threads that run again, and a fault that is to be
// rebuilt is not said to need mending by hand before anything was decided.
func TestOutlookOfAnOlderDecision(t *testing.T) {
	in := broken()
	if got := line(said(looping(in, Decision{}))); got != "a row of its source is missing; what is done about it is being decided" {
		t.Error(got)
	}
	in.State = inState(state.Recovering)
	if got := line(said(looping(in, Decision{Rung: state.RungRefetch}))); got != "threads run again; it is not proven yet that the fault is over -> passes by itself" {
		t.Error(got)
	}
}

// TestCopiesForNothingAreRareAfterTheFirst: a copy that was made and came to nothing
// again waits for the cooldown, longer each time.
func TestCopiesForNothingAreRareAfterTheFirst(t *testing.T) {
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
		if got := pauseAfter(Record{Untouched: c.untouched, Bytes: c.bytes, DonorFault: c.fault}, c.before, 10*time.Minute); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
	l := &Loop{o: LoopOptions{Policy: fixed(broken().Policy)}, state: broken().State, decision: Decide(broken(), now), gaveUp: "a session is in the way", notBefore: now.Add(time.Minute)}
	if got, want := line(said(l)), "a row of its source is missing; it is tried again at "+state.StampOf(l.notBefore).String()+": the last rebuild was given up: a session is in the way"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
