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

var begin0 = time.Date(2026, 12, 20, 2, 0, 0, 0, time.UTC)

// cluster is db1, the primary, with db2 and db3, as db1 sees them.
func cluster() Snapshot {
	s := Snapshot{MaxReportAge: 8 * time.Second, View: state.View{Self: "db1", Nodes: map[string]state.NodeView{}},
		Lease: model.ConsensusState{ClusterID: "c1", Quorum: true, Leader: "db1", Applied: 10, LeaderLastSeen: state.StampOf(begin0)}}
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

// night is a cluster that is looked at twice a second.
type night struct {
	ReportedState
	Snapshot
	now  time.Time
	told []model.Event
}

func (n *night) pass(d time.Duration) {
	for end := n.now.Add(d); n.now.Before(end); n.now = n.now.Add(time.Second / 2) {
		n.told = append(n.told, n.Compare(n.Snapshot, n.now)...)
	}
}

// lines are what was told since the last call, with the time since the begin.
func (n *night) lines() []string {
	var out []string
	for _, e := range n.told {
		out = append(out, strings.TrimSpace(fmt.Sprintf("%s %s %s", e.Time.Sub(begin0), e.Node, strings.TrimSuffix(e.Text+" -> "+e.Hint, " -> "))))
	}
	n.told = nil
	return out
}

func settled() *night {
	n := &night{Snapshot: cluster(), now: begin0}
	n.pass(time.Minute)
	return n
}

func TestFirstLookIsALineANode(t *testing.T) {
	want := []string{"0s db1 first seen: healthy", "0s db1 is the primary", "0s db2 first seen: healthy", "0s db3 first seen: healthy"}
	if got := settled().lines(); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

func health(h state.Health, reason state.ID, detail string) func(*state.NodeView) {
	return func(n *state.NodeView) { n.Health, n.Reason, n.Detail = h, reason, detail }
}

// ailing is a node of this release in that condition, with that outlook.
func ailing(is state.Condition, outlook ...state.Condition) func(*state.NodeView) {
	return func(n *state.NodeView) {
		r := new(state.Memory).Report(state.State{}.With(is), nil, state.Observation{}, state.Observation{}, begin0)
		n.Health, n.Reason, n.Conditions, n.TableChecksum, n.Outlook = r.Health, r.Reason, r.Conditions, r.TableChecksum, outlook
	}
}

// TestCompare: what is told of a cluster that was seen well for a minute.
func TestCompare(t *testing.T) {
	const broken = state.HealthBroken
	db2 := func(how func(*state.NodeView)) func(*night) {
		return func(n *night) { n.change("db2", how) }
	}
	lease := func(how func(*model.ConsensusState)) func(*night) {
		return func(n *night) { n.Lease.Applied++; how(&n.Lease) }
	}
	purged := state.Condition{ID: state.Purged}
	pause := model.Pause{By: "ann", Reason: "racks", Node: "db3", Until: state.StampOf(begin0.Add(3 * time.Minute))}
	for name, c := range map[string]struct {
		then []func(*night) // a minute each
		want []string
	}{
		"nothing":          {[]func(*night){func(*night) {}}, nil},
		"another position": {[]func(*night){db2(func(n *state.NodeView) { n.Executed, n.LagSeconds = "a:1-9", new(0.4) })}, nil},
		"broken and well again": {[]func(*night){db2(health(broken, "row-missing", "not rebuilt: paused: by ann")), db2(health("healthy", "", ""))},
			[]string{"1m0s db2 broken: row-missing: not rebuilt: paused: by ann", "2m0s db2 healthy again, after 1m"}},
		"what went wrong, and what becomes of it": {[]func(*night){db2(ailing(state.Condition{ID: state.RowMissing, Thread: "applier", Errno: 1032,
			Quoted: "Worker 1 failed executing transaction 'a:1' at source log b.1, end_log_pos 2; Can't find record, Error_code: 1032; handler error HA_ERR"}, state.Condition{ID: state.RebuildImminent}))},
			[]string{"1m0s db2 broken: row-missing: replication stopped at a missing row: SQL thread error 1032: Can't find record; resilver is about to repair or rebuild it"}},
		"over at once": {[]func(*night){func(n *night) {
			n.change("db2", health(broken, "connecting", ""))
			n.pass(2 * time.Second)
			n.change("db2", health("healthy", "", ""))
		}}, nil},
		"a text that ticks": {[]func(*night){db2(health(broken, "purged", "waits for 3m12s, 81.1 MiB to go, at 2026-12-20T02:03:04.120Z")),
			db2(health(broken, "purged", "waits for 58s, 900 KiB to go, at 2026-12-20T02:03:44.120Z"))},
			[]string{"1m0s db2 broken: purged: waits for 3m12s, 81.1 MiB to go, at 2026-12-20T02:03:04.120Z"}},
		"an earlier release is refused": {[]func(*night){db2(health(broken, "purged", "it is rebuilt")), db2(func(n *state.NodeView) { n.Detail, n.Hint = "not rebuilt: paused", "resume" })},
			[]string{"1m0s db2 broken: purged: it is rebuilt", "2m0s db2 still broken: purged: not rebuilt: paused -> resume"}},
		"arguments that tick": {[]func(*night){db2(ailing(state.Condition{ID: state.Lagging, Lag: 75})), db2(ailing(state.Condition{ID: state.Lagging, Lag: 95}))}, []string{"1m0s db2 lagging: replication is 1m15s behind"}},
		"another guard": {[]func(*night){db2(ailing(purged, state.Condition{ID: state.RebuildBlocked, Object: "donor", CustomHint: "this"})), db2(ailing(purged, state.Condition{ID: state.RebuildBlocked, Object: "paused", CustomHint: "that"}))},
			[]string{"1m0s db2 broken: purged: its source has purged binary logs that it needs; the rebuild is blocked by safety check donor -> this", "2m0s db2 still broken: purged: its source has purged binary logs that it needs; the rebuild is blocked by safety check paused -> that"}},
		"a rebuild is told by the history": {[]func(*night){db2(health(state.HealthRebuilding, "row-missing", "")), db2(health(state.HealthCatchingUp, "lag", "")), db2(health("healthy", "", ""))}, nil},
		"behind": {[]func(*night){db2(func(n *state.NodeView) {
			n.Health, n.Reason, n.LagSeconds = state.HealthLagging, state.Lagging, new(75.0)
		}),
			db2(func(n *state.NodeView) { n.LagSeconds = new(95.0) })}, []string{"1m0s db2 lagging: replication is 1m15s behind"}},
		"a late report": {[]func(*night){func(n *night) {
			n.change("db2", func(n *state.NodeView) { n.Age = 12 * time.Second })
			n.pass(10 * time.Second)
			n.change("db2", func(n *state.NodeView) { n.Age = 0 })
		}}, nil},
		"a dead sidecar": {[]func(*night){db2(func(n *state.NodeView) { n.Alive = false }), db2(func(n *state.NodeView) { n.Alive = true })},
			[]string{"1m0s db2 sidecar unreachable (service stopped, host down or network partition)", "2m0s db2 reachable again after 1m: healthy"}},
		"a failover": {[]func(*night){func(n *night) {
			n.change("db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "db2" })
			n.change("db2", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = true, 0, "" })
			n.change("db3", func(n *state.NodeView) { n.SourceUUID = "db2" })
		}}, []string{"1m0s db2 is the primary now, replacing db1"}},
		"two are writable": {[]func(*night){db2(func(n *state.NodeView) { n.Writable = true })},
			[]string{"1m0s  the primary is unknown, so rebuilds are suspended: several nodes are writable: db1, db2"}},
		"breaker": {[]func(*night){lease(func(l *model.ConsensusState) {
			l.Breaker = model.Breaker{Open: true, Reason: "db2 failed", Since: state.StampOf(begin0.Add(55 * time.Second))}
		}),
			lease(func(l *model.ConsensusState) { l.Breaker = model.Breaker{} })},
			[]string{"55s  circuit breaker opened, rebuilds are suspended: db2 failed -> " + policy.GuardHint("breaker"), "2m0s  circuit breaker closed by `resilver ack`, after 1m05s"}},
		"paused for a while": {[]func(*night){lease(func(l *model.ConsensusState) { l.Pauses = []model.Pause{pause} }), func(*night) {}, lease(func(l *model.ConsensusState) { l.Pauses = nil })},
			[]string{"1m0s db3 paused by ann: racks -> run `resilver resume --node db3` on any node, or wait: this clears automatically at 2026-12-20T02:03:00.000Z", "3m0s db3 the pause by ann has expired"}},
		"the shorter of two pauses": {[]func(*night){lease(func(l *model.ConsensusState) {
			l.Pauses = []model.Pause{{By: "bob", Reason: "disk", Node: "db3"}, pause}
		}), func(*night) {}, lease(func(l *model.ConsensusState) { l.Pauses = l.Pauses[:1] })},
			[]string{"1m0s db3 paused by bob: disk -> run `resilver resume --node db3` on any node", "1m0s db3 paused by ann: racks -> run `resilver resume --node db3` on any node, or wait: this clears automatically at 2026-12-20T02:03:00.000Z", "3m0s db3 the pause by ann has expired"}},
		"resumed": {[]func(*night){lease(func(l *model.ConsensusState) { l.Pauses = []model.Pause{{By: "ann", Reason: "racks"}} }), lease(func(l *model.ConsensusState) { l.Pauses = nil })},
			[]string{"1m0s  paused by ann: racks -> run `resilver resume` on any node", "2m0s  resumed: the pause by ann was lifted"}},
		"accepted": {[]func(*night){lease(func(l *model.ConsensusState) {
			l.Accepted = &model.Acceptance{Node: "db1", By: "ann", At: state.StampOf(begin0.Add(time.Minute))}
		})}, []string{"1m0s db1 declared the source of truth by ann: diverged nodes will be rebuilt"}},
		"no quorum": {[]func(*night){lease(func(l *model.ConsensusState) { l.Quorum, l.Pauses = false, []model.Pause{pause} }), lease(func(l *model.ConsensusState) { l.Quorum, l.Pauses = true, nil })},
			[]string{"1m0s db1 isolated since 2026-12-20T02:00:00.000Z: no Raft leader is reachable; rebuilds are blocked; reachable: db2, db3",
				"2m0s db1 reconnected to the cluster after 1m"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := settled()
			n.lines()
			for i, then := range c.then {
				then(n)
				n.pass(begin0.Add(time.Duration(i+2) * time.Minute).Sub(n.now))
			}
			if got := n.lines(); !slices.Equal(got, c.want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
		})
	}
}

// TestHealedIsToldByTheHistory: what is noted then names the rebuild, and is not shown.
func TestHealedIsToldByTheHistory(t *testing.T) {
	n := settled()
	n.change("db2", health(state.HealthBroken, "purged", ""))
	n.pass(time.Minute)
	n.lines()
	n.Lease.History = []model.Record{{ID: "r2", Node: "db2"}, {ID: "r1", Node: "db2", Outcome: model.Healed, Ended: state.StampOf(n.now)}}
	n.change("db2", health(state.HealthHealthy, "", ""))
	n.pass(time.Minute)
	if len(n.told) != 1 || n.told[0].ID != "r1" || len(Merge(n.told, nil, begin0)) != 0 {
		t.Errorf("%+v", n.told)
	}
}

// TestFirstStartIsNoFault: a new container's server is not down, nor well again afterwards.
func TestFirstStartIsNoFault(t *testing.T) {
	n := &night{Snapshot: cluster(), now: begin0}
	for _, id := range []state.ID{state.NoData, state.Starting} {
		n.change("db2", func(v *state.NodeView) {
			ailing(state.Condition{ID: state.ServerDown})(v)
			v.Conditions = append(v.Conditions, state.Condition{ID: id})
		})
		n.pass(10 * time.Second)
	}
	n.View.Nodes["db2"] = cluster().View.Nodes["db2"]
	n.pass(time.Minute)
	got := slices.DeleteFunc(n.lines(), func(line string) bool { return !strings.Contains(line, " db2 ") })
	if len(got) != 2 || !strings.HasPrefix(got[0], "0s db2 first seen: starting: it has no data yet") || got[1] != "20s db2 healthy, after 20s" {
		t.Errorf("%q", got)
	}
}

// TestRowsThatDiffer: a healthy node whose rows are not the primary's is told of, though some of
// them were repaired a moment ago; that it is well again is told where no repair says so.
func TestRowsThatDiffer(t *testing.T) {
	n := settled()
	n.lines()
	n.Lease.History = []model.Record{{ID: "r1", Node: "db2", Trigger: state.TriggerScan, Outcome: model.Healed, Ended: state.StampOf(n.now.Add(time.Second))}}
	n.change("db2", health(state.HealthHealthy, state.RowsDiffer, "rows are not the primary's, in shop.items: 1 only here"))
	n.pass(time.Minute)
	if n.told[0].ID != "" {
		t.Errorf("it is taken for the end of repair %s", n.told[0].ID)
	}
	n.Lease.History = nil
	n.change("db2", health(state.HealthHealthy, "", ""))
	n.pass(time.Minute)
	want := []string{"1m0s db2 healthy, but rows are not the primary's, in shop.items: 1 only here", "2m0s db2 its rows match the primary's again, after 1m"}
	if got := n.lines(); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestFlapping: five hundred changes in an hour are a few lines, and then one an hour.
func TestFlapping(t *testing.T) {
	for _, every := range []time.Duration{time.Second, 7 * time.Second, time.Minute} {
		n := settled()
		n.lines()
		for n.now.Before(begin0.Add(3 * time.Hour)) {
			n.change("db2", health(state.HealthBroken, "connecting", ""))
			n.pass(every)
			n.change("db2", health("healthy", "", ""))
			n.pass(every)
		}
		got := n.lines()
		if len(got) > tooMany+3 || !strings.Contains(got[min(len(got)-1, tooMany)], "db2 is flapping: ") {
			t.Errorf("every %s: %d lines\n%s", every, len(got), strings.Join(got, "\n"))
		}
		n.pass(time.Hour)
		if got := n.lines(); len(got) > 2 || !strings.HasSuffix(got[len(got)-1], "db2 healthy, and stable for 10m") {
			t.Errorf("every %s, in the end: %q", every, got)
		}
	}
}

// TestFailoverIsOneChange: the time without a primary must not count separately towards flapping.
func TestFailoverIsOneChange(t *testing.T) {
	n := settled()
	n.lines()

	primary := "db1"
	for _, next := range []string{"db2", "db3", "db1", "db2", "db3"} {
		n.change(primary, func(v *state.NodeView) { v.Age = 12 * time.Second })
		if who, _ := primaryOf(n.Snapshot); who != nobody {
			t.Fatalf("%s is the primary during the failover", who)
		}
		n.pass(10 * time.Second)

		for name := range n.View.Nodes {
			n.change(name, func(v *state.NodeView) { v.Age, v.Writable, v.Channels, v.SourceUUID = 0, false, 1, next })
		}
		n.change(next, func(v *state.NodeView) { v.Writable, v.Channels, v.SourceUUID = true, 0, "" })
		n.pass(time.Minute)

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

// TestSeveralFaults: each of a few faults in a row has its lines; when there are too many,
// what is new among them still has.
func TestSeveralFaults(t *testing.T) {
	n := settled()
	for i := range 4 {
		n.lines()
		n.change("db2", health(state.HealthBroken, "purged", ""))
		n.pass(time.Minute)
		if got, want := n.lines(), fmt.Sprintf("%dm0s db2 broken: purged", 2*i+1); len(got) != 1 || got[0] != want {
			t.Errorf("%q, want %q", got, want)
		}
		n.change("db2", health("healthy", "", ""))
		n.pass(time.Minute)
	}
	if got := n.lines(); len(got) != 1 || !strings.Contains(got[0], "db2 is flapping: 8 state changes in 7m, now healthy;") {
		t.Errorf("%q", got)
	}
	n.change("db2", health(state.HealthBroken, "purged", ""))
	n.pass(time.Minute)
	n.change("db2", health(state.HealthBroken, "row-missing", "not rebuilt: paused"))
	n.pass(time.Minute)
	n.change("db2", func(n *state.NodeView) { n.Alive = false })
	n.pass(time.Minute)
	if got, want := n.lines(), []string{"10m0s db2 broken: row-missing: not rebuilt: paused", "11m0s db2 sidecar unreachable (service stopped, host down or network partition)"}; !slices.Equal(got, want) {
		t.Errorf("of one that keeps changing: %q, want %q", got, want)
	}
	n = settled()
	n.change("db2", health(state.HealthBroken, "connecting", ""))
	for i := range tooMany {
		n.change("db2", health(state.HealthBroken, []state.ID{"purged", "connecting"}[i%2], ""))
		n.pass(time.Minute)
	}
	if got := n.lines(); !strings.Contains(got[len(got)-1], ", now broken: connecting;") {
		t.Errorf("%q", got)
	}
}

// TestRestart: what was told is not told again, also while raft's log is read anew; what
// has changed in between is.
func TestRestart(t *testing.T) {
	n := settled()
	n.Lease.Breaker = model.Breaker{Open: true, Reason: "db2 failed", Since: state.StampOf(begin0)}
	n.change("db2", health(state.HealthBroken, "purged", "not rebuilt: breaker"))
	n.pass(time.Minute)
	n.lines()
	b, err := json.Marshal(&n.ReportedState)
	if err != nil {
		t.Fatal(err)
	}
	next := &night{Snapshot: n.Snapshot, now: n.now.Add(time.Hour)}
	if err := json.Unmarshal(b, &next.ReportedState); err != nil {
		t.Fatal(err)
	}
	for name := range next.View.Nodes {
		next.change(name, func(n *state.NodeView) { n.HasReport = false })
	}
	next.Lease.Breaker, next.Lease.Applied = model.Breaker{}, 3
	next.pass(5 * time.Second)
	next.Snapshot = n.Snapshot
	for name := range next.View.Nodes {
		next.change(name, func(n *state.NodeView) { n.HasReport = true })
	}
	next.pass(time.Minute)
	if got := next.lines(); got != nil {
		t.Errorf("told again: %q", got)
	}
	next.change("db3", health(state.HealthUnreachable, "server-down", ""))
	next.pass(time.Minute)
	if got := next.lines(); len(got) != 1 || !strings.HasSuffix(got[0], "db3 unreachable: server-down") {
		t.Errorf("%q", got)
	}
}

// TestRestarts: a sidecar that dies again and again does not fill the story.
func TestRestarts(t *testing.T) {
	var k ReportedState
	var got []string
	for i := range 1000 {
		for _, e := range k.Restarted("db1", 5*time.Second, begin0.Add(time.Duration(i)*3*time.Second)) {
			got = append(got, e.Text)
		}
	}
	if len(got) != tooMany || got[0] != "sidecar restarted; events may be missing for up to 5s" || !strings.HasPrefix(got[tooMany-1], "sidecar keeps restarting") {
		t.Errorf("%q", got)
	}
}

func BenchmarkCompare(b *testing.B) {
	n := settled()
	for b.Loop() {
		n.now = n.now.Add(time.Second)
		n.Compare(n.Snapshot, n.now)
	}
}
