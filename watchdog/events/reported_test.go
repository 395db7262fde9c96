package events

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

var startTime = time.Date(2026, 12, 20, 2, 0, 0, 0, time.UTC)

// healthyCluster returns the primary db1 and the replicas db2 and db3, as db1 sees them.
func healthyCluster() Snapshot {
	s := Snapshot{MaxReportAge: 8 * time.Second, View: state.View{Self: "db1", Nodes: map[string]state.NodeView{}},
		Lease: model.ConsensusState{ClusterID: "c1", Quorum: true, Leader: "db1", Applied: 10, LeaderLastSeen: state.StampOf(startTime)}}
	for _, name := range []string{"db1", "db2", "db3"} {
		n := state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: name, Health: state.HealthHealthy,
			ServerUUID: name, SQLAddress: name + ":3306", Reachable: true, Writable: name == "db1"}}
		if name != "db1" {
			n.Channels, n.SourceUUID = 1, "db1"
		}
		s.View.Nodes[name] = n
	}
	return s
}

// change alters one node.
func (s *Snapshot) change(name string, how func(*state.NodeView)) {
	n := s.View.Nodes[name]
	how(&n)
	s.View.Nodes[name] = n
}

// timeline is a cluster that is observed twice a second of simulated time.
type timeline struct {
	ReportedState
	Snapshot
	now  time.Time
	told []model.Event
}

func (n *timeline) advance(d time.Duration) {
	for end := n.now.Add(d); n.now.Before(end); n.now = n.now.Add(time.Second / 2) {
		n.told = append(n.told, n.Compare(n.Snapshot, n.now)...)
	}
}

// lines returns the events since the last call, each with its time since the start.
func (n *timeline) lines() []string {
	var out []string
	for _, e := range n.told {
		out = append(out, strings.TrimSpace(fmt.Sprintf("%s %s %s", e.Time.Sub(startTime), e.Node, strings.TrimSuffix(e.Text+" -> "+e.Hint, " -> "))))
	}
	n.told = nil
	return out
}

func stableTimeline() *timeline {
	n := &timeline{Snapshot: healthyCluster(), now: startTime}
	n.advance(time.Minute)
	return n
}

func TestFirstObservationReportsEachNodeOnce(t *testing.T) {
	want := []string{"0s db1 first seen: healthy", "0s db1 is the primary", "0s db2 first seen: healthy", "0s db3 first seen: healthy"}
	if got := stableTimeline().lines(); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

func health(h state.Health, reason state.ID, detail string) func(*state.NodeView) {
	return func(n *state.NodeView) { n.Health, n.Reason, n.Detail = h, reason, detail }
}

// withCondition gives a node of the current release a condition and an outlook.
func withCondition(is state.Condition, outlook ...state.Condition) func(*state.NodeView) {
	return func(n *state.NodeView) {
		r := new(state.Memory).Report(state.State{}.With(is), nil, state.Observation{}, state.Observation{}, startTime)
		n.Health, n.Reason, n.Conditions, n.TableChecksum, n.Outlook = r.Health, r.Reason, r.Conditions, r.TableChecksum, outlook
	}
}

// TestCompareReportsChanges starts each case from a cluster that has been healthy for a minute.
func TestCompareReportsChanges(t *testing.T) {
	const broken = state.HealthBroken
	db2 := func(how func(*state.NodeView)) func(*timeline) {
		return func(n *timeline) { n.change("db2", how) }
	}
	lease := func(how func(*model.ConsensusState)) func(*timeline) {
		return func(n *timeline) { n.Lease.Applied++; how(&n.Lease) }
	}
	purged := state.Condition{ID: state.Purged}
	pause := model.Pause{By: "ann", Reason: "racks", Node: "db3", Until: state.StampOf(startTime.Add(3 * time.Minute))}
	for name, c := range map[string]struct {
		then []func(*timeline) // a minute each
		want []string
	}{
		"nothing":          {[]func(*timeline){func(*timeline) {}}, nil},
		"another position": {[]func(*timeline){db2(func(n *state.NodeView) { n.Executed, n.LagSeconds = "a:1-9", new(0.4) })}, nil},
		"broken and healthy again": {[]func(*timeline){db2(health(broken, "row-missing", "not rebuilt: paused: by ann")), db2(health("healthy", "", ""))},
			[]string{"1m0s db2 broken: row-missing: not rebuilt: paused: by ann", "2m0s db2 healthy again, after 1m"}},
		"what went wrong, and what becomes of it": {[]func(*timeline){db2(withCondition(state.Condition{ID: state.RowMissing, Thread: "applier", Errno: 1032,
			Quoted: "Worker 1 failed executing transaction 'a:1' at source log b.1, end_log_pos 2; Can't find record, Error_code: 1032; handler error HA_ERR"}, state.Condition{ID: state.RebuildImminent}))},
			[]string{"1m0s db2 broken: row-missing: replication stopped at a missing row: SQL thread error 1032: Can't find record; resilver is about to repair or rebuild it"}},
		"over at once": {[]func(*timeline){func(n *timeline) {
			n.change("db2", health(broken, "connecting", ""))
			n.advance(2 * time.Second)
			n.change("db2", health("healthy", "", ""))
		}}, nil},
		"a text that ticks": {[]func(*timeline){db2(health(broken, "purged", "waits for 3m12s, 81.1 MiB to go, at 2026-12-20T02:03:04.120Z")),
			db2(health(broken, "purged", "waits for 58s, 900 KiB to go, at 2026-12-20T02:03:44.120Z"))},
			[]string{"1m0s db2 broken: purged: waits for 3m12s, 81.1 MiB to go, at 2026-12-20T02:03:04.120Z"}},
		"an earlier release is refused": {[]func(*timeline){db2(health(broken, "purged", "it is rebuilt")), db2(func(n *state.NodeView) { n.Detail, n.Hint = "not rebuilt: paused", "resume" })},
			[]string{"1m0s db2 broken: purged: it is rebuilt", "2m0s db2 still broken: purged: not rebuilt: paused -> resume"}},
		"arguments that tick": {[]func(*timeline){db2(withCondition(state.Condition{ID: state.Lagging, Lag: 75})), db2(withCondition(state.Condition{ID: state.Lagging, Lag: 95}))}, []string{"1m0s db2 lagging: replication is 1m15s behind"}},
		"another guard": {[]func(*timeline){db2(withCondition(purged, state.Condition{ID: state.RebuildBlocked, Object: "donor", CustomHint: "this"})), db2(withCondition(purged, state.Condition{ID: state.RebuildBlocked, Object: "paused", CustomHint: "that"}))},
			[]string{"1m0s db2 broken: purged: its source has purged binary logs that it needs; the rebuild is blocked by safety check donor -> this", "2m0s db2 still broken: purged: its source has purged binary logs that it needs; the rebuild is blocked by safety check paused -> that"}},
		"a rebuild is reported by the history": {[]func(*timeline){db2(health(state.HealthRebuilding, "row-missing", "")), db2(health(state.HealthCatchingUp, "lag", "")), db2(health("healthy", "", ""))}, nil},
		"behind": {[]func(*timeline){db2(func(n *state.NodeView) {
			n.Health, n.Reason, n.LagSeconds = state.HealthLagging, state.Lagging, new(75.0)
		}),
			db2(func(n *state.NodeView) { n.LagSeconds = new(95.0) })}, []string{"1m0s db2 lagging: replication is 1m15s behind"}},
		"a late report": {[]func(*timeline){func(n *timeline) {
			n.change("db2", func(n *state.NodeView) { n.Age = 12 * time.Second })
			n.advance(10 * time.Second)
			n.change("db2", func(n *state.NodeView) { n.Age = 0 })
		}}, nil},
		"a dead sidecar": {[]func(*timeline){db2(func(n *state.NodeView) { n.Alive = false }), db2(func(n *state.NodeView) { n.Alive = true })},
			[]string{"1m0s db2 sidecar unreachable (service stopped, host down or network partition)", "2m0s db2 reachable again after 1m: healthy"}},
		"a failover": {[]func(*timeline){func(n *timeline) {
			n.change("db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "db2" })
			n.change("db2", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = true, 0, "" })
			n.change("db3", func(n *state.NodeView) { n.SourceUUID = "db2" })
		}}, []string{"1m0s db2 is the primary now, replacing db1"}},
		"two are writable": {[]func(*timeline){db2(func(n *state.NodeView) { n.Writable = true })},
			[]string{"1m0s  the primary is unknown, so rebuilds are suspended: several nodes are writable: db1, db2"}},
		"breaker": {[]func(*timeline){lease(func(l *model.ConsensusState) {
			l.Breaker = model.Breaker{Open: true, Reason: "db2 failed", Since: state.StampOf(startTime.Add(55 * time.Second))}
		}),
			lease(func(l *model.ConsensusState) { l.Breaker = model.Breaker{} })},
			[]string{"55s  circuit breaker opened, rebuilds are suspended: db2 failed -> " + policy.GuardHint("breaker"), "2m0s  circuit breaker closed by `resilver ack`, after 1m05s"}},
		"paused for a while": {[]func(*timeline){lease(func(l *model.ConsensusState) { l.Pauses = []model.Pause{pause} }), func(*timeline) {}, lease(func(l *model.ConsensusState) { l.Pauses = nil })},
			[]string{"1m0s db3 paused by ann: racks -> run `resilver resume --node db3` on any node, or wait: this clears automatically at 2026-12-20T02:03:00.000Z", "3m0s db3 the pause by ann has expired"}},
		"the shorter of two pauses": {[]func(*timeline){lease(func(l *model.ConsensusState) {
			l.Pauses = []model.Pause{{By: "bob", Reason: "disk", Node: "db3"}, pause}
		}), func(*timeline) {}, lease(func(l *model.ConsensusState) { l.Pauses = l.Pauses[:1] })},
			[]string{"1m0s db3 paused by bob: disk -> run `resilver resume --node db3` on any node", "1m0s db3 paused by ann: racks -> run `resilver resume --node db3` on any node, or wait: this clears automatically at 2026-12-20T02:03:00.000Z", "3m0s db3 the pause by ann has expired"}},
		"resumed": {[]func(*timeline){lease(func(l *model.ConsensusState) { l.Pauses = []model.Pause{{By: "ann", Reason: "racks"}} }), lease(func(l *model.ConsensusState) { l.Pauses = nil })},
			[]string{"1m0s  paused by ann: racks -> run `resilver resume` on any node", "2m0s  resumed: the pause by ann was lifted"}},
		"accepted": {[]func(*timeline){lease(func(l *model.ConsensusState) {
			l.Accepted = &model.Acceptance{Node: "db1", By: "ann", At: state.StampOf(startTime.Add(time.Minute))}
		})}, []string{"1m0s db1 declared the source of truth by ann: diverged nodes will be rebuilt"}},
		"no quorum": {[]func(*timeline){lease(func(l *model.ConsensusState) { l.Quorum, l.Pauses = false, []model.Pause{pause} }), lease(func(l *model.ConsensusState) { l.Quorum, l.Pauses = true, nil })},
			[]string{"1m0s db1 isolated since 2026-12-20T02:00:00.000Z: no Raft leader is reachable; rebuilds are blocked; reachable: db2, db3",
				"2m0s db1 reconnected to the cluster after 1m"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := stableTimeline()
			n.lines()
			for i, then := range c.then {
				then(n)
				n.advance(startTime.Add(time.Duration(i+2) * time.Minute).Sub(n.now))
			}
			if got := n.lines(); !slices.Equal(got, c.want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
		})
	}
}

// TestRecoveryByRebuildIsReportedOnlyInHistory checks that the health event carries the rebuild's ID, which hides it.
func TestRecoveryByRebuildIsReportedOnlyInHistory(t *testing.T) {
	n := stableTimeline()
	n.change("db2", health(state.HealthBroken, "purged", ""))
	n.advance(time.Minute)
	n.lines()
	n.Lease.History = []model.Record{{ID: "r2", Node: "db2"}, {ID: "r1", Node: "db2", Outcome: model.Healed, Ended: state.StampOf(n.now)}}
	n.change("db2", health(state.HealthHealthy, "", ""))
	n.advance(time.Minute)
	if len(n.told) != 1 || n.told[0].ID != "r1" || len(Merge(n.told, nil, startTime)) != 0 {
		t.Errorf("%+v", n.told)
	}
}

// TestFirstStartIsNoFault checks that a new container's server is reported neither as down nor as recovered.
func TestFirstStartIsNoFault(t *testing.T) {
	n := &timeline{Snapshot: healthyCluster(), now: startTime}
	for _, id := range []state.ID{state.NoData, state.Starting} {
		n.change("db2", func(v *state.NodeView) {
			withCondition(state.Condition{ID: state.ServerDown})(v)
			v.Conditions = append(v.Conditions, state.Condition{ID: id})
		})
		n.advance(10 * time.Second)
	}
	n.View.Nodes["db2"] = healthyCluster().View.Nodes["db2"]
	n.advance(time.Minute)
	got := slices.DeleteFunc(n.lines(), func(line string) bool { return !strings.Contains(line, " db2 ") })
	if len(got) != 2 || !strings.HasPrefix(got[0], "0s db2 first seen: starting: it has no data yet") || got[1] != "20s db2 healthy, after 20s" {
		t.Errorf("%q", got)
	}
}

// TestDifferingRowsAreReported covers a healthy node whose rows differ from the primary's, even just after a repair.
// Its recovery is reported unless the record of a repair does that.
func TestDifferingRowsAreReported(t *testing.T) {
	n := stableTimeline()
	n.lines()
	n.Lease.History = []model.Record{{ID: "r1", Node: "db2", Trigger: state.TriggerScan, Outcome: model.Healed, Ended: state.StampOf(n.now.Add(time.Second))}}
	n.change("db2", health(state.HealthHealthy, state.RowsDiffer, "rows are not the primary's, in shop.items: 1 only here"))
	n.advance(time.Minute)
	if n.told[0].ID != "" {
		t.Errorf("it is taken for the end of repair %s", n.told[0].ID)
	}
	n.Lease.History = nil
	n.change("db2", health(state.HealthHealthy, "", ""))
	n.advance(time.Minute)
	want := []string{"1m0s db2 healthy, but rows are not the primary's, in shop.items: 1 only here", "2m0s db2 its rows match the primary's again, after 1m"}
	if got := n.lines(); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestFlappingIsSummarized expects 500 changes in an hour to produce a few events, and then one an hour.
func TestFlappingIsSummarized(t *testing.T) {
	for _, every := range []time.Duration{time.Second, 7 * time.Second, time.Minute} {
		n := stableTimeline()
		n.lines()
		for n.now.Before(startTime.Add(3 * time.Hour)) {
			n.change("db2", health(state.HealthBroken, "connecting", ""))
			n.advance(every)
			n.change("db2", health("healthy", "", ""))
			n.advance(every)
		}
		got := n.lines()
		if len(got) > flappingThreshold+3 || !strings.Contains(got[min(len(got)-1, flappingThreshold)], "db2 is flapping: ") {
			t.Errorf("every %s: %d lines\n%s", every, len(got), strings.Join(got, "\n"))
		}
		n.advance(time.Hour)
		if got := n.lines(); len(got) > 2 || !strings.HasSuffix(got[len(got)-1], "db2 healthy, and stable for 10m") {
			t.Errorf("every %s, in the end: %q", every, got)
		}
	}
}

// TestFailoverIsOneChange: the time without a primary must not count separately towards flapping.
func TestFailoverIsOneChange(t *testing.T) {
	n := stableTimeline()
	n.lines()

	primary := "db1"
	for _, next := range []string{"db2", "db3", "db1", "db2", "db3"} {
		n.change(primary, func(v *state.NodeView) { v.Age = 12 * time.Second })
		if who, _ := findPrimary(n.Snapshot); who != noPrimary {
			t.Fatalf("%s is the primary during the failover", who)
		}
		n.advance(10 * time.Second)

		for name := range n.View.Nodes {
			n.change(name, func(v *state.NodeView) { v.Age, v.Writable, v.Channels, v.SourceUUID = 0, false, 1, next })
		}
		n.change(next, func(v *state.NodeView) { v.Writable, v.Channels, v.SourceUUID = true, 0, "" })
		n.advance(time.Minute)

		want := next + " is the primary now, replacing " + primary
		if got := n.lines(); len(got) != 1 || !strings.HasSuffix(got[0], want) {
			t.Errorf("%q, want %q", got, want)
		}
		primary = next
	}

	if n.Primary.changes != 5 {
		t.Errorf("five failovers count as %d changes", n.Primary.changes)
	}
}

// TestEachNewFaultIsReported checks that a few consecutive faults are all reported, and that a flapping node's new
// states still are.
func TestEachNewFaultIsReported(t *testing.T) {
	n := stableTimeline()
	for i := range 4 {
		n.lines()
		n.change("db2", health(state.HealthBroken, "purged", ""))
		n.advance(time.Minute)
		if got, want := n.lines(), fmt.Sprintf("%dm0s db2 broken: purged", 2*i+1); len(got) != 1 || got[0] != want {
			t.Errorf("%q, want %q", got, want)
		}
		n.change("db2", health("healthy", "", ""))
		n.advance(time.Minute)
	}
	if got := n.lines(); len(got) != 1 || !strings.Contains(got[0], "db2 is flapping: 8 state changes in 7m, now healthy;") {
		t.Errorf("%q", got)
	}
	n.change("db2", health(state.HealthBroken, "purged", ""))
	n.advance(time.Minute)
	n.change("db2", health(state.HealthBroken, "row-missing", "not rebuilt: paused"))
	n.advance(time.Minute)
	n.change("db2", func(n *state.NodeView) { n.Alive = false })
	n.advance(time.Minute)
	if got, want := n.lines(), []string{"10m0s db2 broken: row-missing: not rebuilt: paused", "11m0s db2 sidecar unreachable (service stopped, host down or network partition)"}; !slices.Equal(got, want) {
		t.Errorf("of one that keeps changing: %q, want %q", got, want)
	}
	n = stableTimeline()
	n.change("db2", health(state.HealthBroken, "connecting", ""))
	for i := range flappingThreshold {
		n.change("db2", health(state.HealthBroken, []state.ID{"purged", "connecting"}[i%2], ""))
		n.advance(time.Minute)
	}
	if got := n.lines(); !strings.Contains(got[len(got)-1], ", now broken: connecting;") {
		t.Errorf("%q", got)
	}
}

// TestRestartRepeatsNoEvents also covers the replay of the Raft log. Changes during the downtime are reported.
func TestRestartRepeatsNoEvents(t *testing.T) {
	n := stableTimeline()
	n.Lease.Breaker = model.Breaker{Open: true, Reason: "db2 failed", Since: state.StampOf(startTime)}
	n.change("db2", health(state.HealthBroken, "purged", "not rebuilt: breaker"))
	n.advance(time.Minute)
	n.lines()
	b, err := json.Marshal(&n.ReportedState)
	if err != nil {
		t.Fatal(err)
	}
	next := &timeline{Snapshot: n.Snapshot, now: n.now.Add(time.Hour)}
	if err := json.Unmarshal(b, &next.ReportedState); err != nil {
		t.Fatal(err)
	}
	for name := range next.View.Nodes {
		next.change(name, func(n *state.NodeView) { n.HasReport = false })
	}
	next.Lease.Breaker, next.Lease.Applied = model.Breaker{}, 3
	next.advance(5 * time.Second)
	next.Snapshot = n.Snapshot
	for name := range next.View.Nodes {
		next.change(name, func(n *state.NodeView) { n.HasReport = true })
	}
	next.advance(time.Minute)
	if got := next.lines(); got != nil {
		t.Errorf("told again: %q", got)
	}
	next.change("db3", health(state.HealthUnreachable, "server-down", ""))
	next.advance(time.Minute)
	if got := next.lines(); len(got) != 1 || !strings.HasSuffix(got[0], "db3 unreachable: server-down") {
		t.Errorf("%q", got)
	}
}

func TestRestartLoopDoesNotFloodTheLog(t *testing.T) {
	var k ReportedState
	var got []string
	for i := range 1000 {
		for _, e := range k.RecordRestart("db1", 5*time.Second, startTime.Add(time.Duration(i)*3*time.Second)) {
			got = append(got, e.Text)
		}
	}
	if len(got) != flappingThreshold || got[0] != "sidecar restarted; events may be missing for up to 5s" || !strings.HasPrefix(got[flappingThreshold-1], "sidecar keeps restarting") {
		t.Errorf("%q", got)
	}
}

func BenchmarkCompare(b *testing.B) {
	n := stableTimeline()
	for b.Loop() {
		n.now = n.now.Add(time.Second)
		n.Compare(n.Snapshot, n.now)
	}
}
