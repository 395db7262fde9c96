package watchdog

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// line is an outlook as a terminal shows it.
func line(o state.Outlook) string { return strings.TrimSuffix(o.Detail+" -> "+o.Cure, " -> ") }

// worded is a diagnosis of a state, with that detail.
func worded(s state.State, detail string) state.Diagnosis {
	c := s.Cause()
	return state.Diagnosis{Class: c.Class, Reason: c.Reason, Detail: detail, Since: s.Since, Turn: s.Turn}
}

// TestOutlook: `status` says in one line why a node that is not well is not being
// rebuilt, and what ends that.
func TestOutlook(t *testing.T) {
	var detail, way string
	is := func(in *Input, id state.ID, words string) { in.State, detail = inState(id), words }
	dies := func(in *Input, last state.Observation) {
		d, _ := assess(state.Memory{}, state.Looks{Own: seen(down), Last: last}, now)
		in.State, detail, way = d.State, "refused", d.WayOut
	}
	for _, c := range []struct {
		name  string
		spoil func(*Input)
		want  string
	}{
		{"nothing in the way", func(*Input) {}, "it is rebuilt in a moment"},
		{"healthy", func(in *Input) { is(in, "", "both threads run") }, ""},
		{"lagging", func(in *Input) { is(in, state.Behind, "behind") }, "behind"},
		{"too early", func(in *Input) { in.State.Since = state.StampOf(now) }, "it is rebuilt at " + state.StampOf(now.Add(time.Minute)).String() + ", unless it recovers by itself"},
		{"too early, and a guard", func(in *Input) {
			in.State.Since, in.Lease.Breaker = state.StampOf(now), Breaker{Open: true, Reason: "db3 failed"}
		}, "not rebuilt: breaker: "},
		{"a guard", func(in *Input) { in.Lease.Breaker = Breaker{Open: true, Reason: "db3 failed"} }, "not rebuilt: breaker: "},
		{"its way out", func(in *Input) { in.Lease.Breaker = Breaker{Open: true, Reason: "db3 failed"} }, " -> read `resilver history`, then `resilver ack`"},
		{"two guards", func(in *Input) { in.Policy.Exclude, in.Facts.Free = true, 0 }, "(and 1 more, see `resilver plan` there)"},
		{"no copy cures it", func(in *Input) {
			is(in, state.ThreadsStopped, "both threads are stopped without an error")
		}, "both threads are stopped without an error -> `START REPLICA` lets it go on"},
		{"it recovers", func(in *Input) {
			is(in, state.Recovering, "threads run again")
		}, "threads run again -> passes by itself"},
		{"a dead primary", func(in *Input) {
			in.View.Self = "db1"
			is(in, state.ServerDown, "connection refused")
		}, "connection refused; this is the primary, which is never rebuilt -> mend it"},
		{"a closed primary", func(in *Input) {
			in.View.Self = "db1"
			is(in, state.NoSource, "read-only")
		}, "this is the primary, which is never rebuilt -> `SET GLOBAL read_only=OFF` there"},
		{"a former primary, by an older record", func(in *Input) {
			is(in, state.FormerPrimary, "closed")
			in.View.Self, in.State.Turn, way = "db1", state.Turn{Rung: state.RungWait}, "join"
		}, "closed -> join"},
		{"a dead former primary", func(in *Input) {
			change(in.View, "db2", func(n *state.NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" })
			dies(in, state.Observation{Reachable: true})
		}, "refused -> start mysqld; where it does not come up, initialise an empty server"},
		{"a dead replica", func(in *Input) {
			dies(in, replicaObservation())
		}, "refused -> start mysqld; where it does not come up, `resilver rebuild`"},
		{"no room", func(in *Input) {
			is(in, state.Resource, "disk full")
			in.State.Turn = state.Turn{Rung: state.RungWait}
		}, "disk full -> free some room"},
	} {
		in := broken()
		detail, way = "", ""
		c.spoil(&in)
		diag := worded(in.State, detail)
		diag.WayOut = way
		got := line(outlook(in.State, diag, Decide(in, now), in.Policy.BrokenFor))
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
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
		d, diag := Decide(in, now), worded(in.State, "it fails")
		got := outlook(in.State, diag, d, in.Policy.BrokenFor)
		if !strings.Contains(got.Detail, "replication is started again") || !strings.HasPrefix(got.Cure, want) || (got.Cure == "") != (want == "") || diag.Cure(d.Rung) != got.Cure {
			t.Errorf("%s: %+v, and in a plan %q; want %q", reason, got, diag.Cure(d.Rung), want)
		}
	}
}

// TestOutlookWhileACureIsTried: the decision is still that of the fault, and says nothing
// of threads that run again.
func TestOutlookWhileACureIsTried(t *testing.T) {
	s := inState(state.Recovering)
	if got := line(outlook(s, worded(s, "threads run again"), Decision{Rung: state.RungRefetch}, time.Minute)); got != "threads run again -> passes by itself" {
		t.Error(got)
	}
}

// TestOutlookBeforeTheFirstDecision: a fault that is to be rebuilt is not said to need
// mending by hand before anything was decided.
func TestOutlookBeforeTheFirstDecision(t *testing.T) {
	s := broken().State
	if got := line(outlook(s, worded(s, "a row is missing"), Decision{Rung: state.RungNone}, time.Minute)); got != "a row is missing" {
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
	l := &Loop{o: LoopOptions{Policy: fixed(broken().Policy)}, state: broken().State, diag: worded(broken().State, ""), decision: Decide(broken(), now), gaveUp: "a session is in the way", notBefore: now.Add(time.Minute)}
	if got, want := line(l.outlook(now)), "it is tried again at "+state.StampOf(l.notBefore).String()+": the last rebuild was given up: a session is in the way"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
