package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// lagStep is this server's state and the primary's last transaction number at a given second.
type lagStep struct {
	at      int
	seen    Observation
	primary int
	class   Class
	reason  ID
	lag     int
}

func (l lagStep) facts() PrimaryFacts {
	return PrimaryFacts{Node: "db1", Server: "u", LastGTIDs: fmt.Sprintf("u:%d", l.primary)}
}

func having(n int) func(*Observation) {
	return func(o *Observation) { o.Executed = fmt.Sprintf("u:1-%d", n) }
}

// received sets the last transaction that the receiver has, and its position in the source's log.
func received(n, read int) func(*Observation) {
	return func(o *Observation) {
		o.Sources[0].Retrieved, o.Sources[0].Read = fmt.Sprintf("u:11-%d", n), fmt.Sprintf("binlog.000001:%d", read)
	}
}

func estimate(d time.Duration) func(*Observation) {
	return func(o *Observation) { o.Sources[0].Lag.Behind = d }
}

func byPosition(o *Observation) { o.Sources[0].AutoPosition, o.Executed = false, "" }

func delayed(d time.Duration) func(*Observation) {
	return func(o *Observation) { o.Sources[0].Delay = d }
}

// TestLagIsMeasuredAgainstThePrimary checks that the replica's own estimate is ignored, and that a replica that
// receives nothing is distinguished from one with a backlog.
func TestLagIsMeasuredAgainstThePrimary(t *testing.T) {
	for name, story := range map[string][]lagStep{
		"an idle primary": {{0, observation(), 10, ClassHealthy, "", 0}, {9999, observation(), 10, ClassHealthy, "", 0}},
		"a replica that keeps up": {
			{0, observation(having(10)), 11, ClassHealthy, "", 0}, {1, observation(having(11)), 12, ClassHealthy, "", 0}, {2, observation(having(12)), 13, ClassHealthy, "", 0}},
		"constant lag": {
			{0, observation(having(10)), 20, ClassHealthy, "", 0}, {20, observation(having(11)), 40, ClassLagging, Lagging, 20},
			{40, observation(having(20)), 60, ClassLagging, Lagging, 20}, {60, observation(having(60)), 60, ClassHealthy, "", 0}},
		"the sidecar starts when it has happened": {
			{0, observation(), 300, ClassHealthy, "", 0}, {29, observation(), 300, ClassLagging, Lagging, 29}, {30, observation(), 300, ClassTransient, Stalled, 30}},
		"a write after an hour of silence": {
			{0, observation(), 10, ClassHealthy, "", 0}, {3600, observation(), 11, ClassHealthy, "", 0}, {3605, observation(), 11, ClassHealthy, "", 5}, {3606, observation(having(11)), 11, ClassHealthy, "", 0}},
		"a transaction of gigabytes is on its way": {
			{0, observation(received(10, 1)), 11, ClassHealthy, "", 0}, {31, observation(received(10, 2)), 11, ClassLagging, Lagging, 31}, {60, observation(received(10, 3)), 11, ClassLagging, Lagging, 60}},
		"a long ALTER": {
			{0, observation(received(11, 2)), 11, ClassHealthy, "", 0},
			{60, observation(received(11, 2), estimate(time.Minute)), 12, ClassLagging, NoProgress, 60},
			{61, observation(received(12, 2), having(12)), 12, ClassHealthy, "", 0}},
		"the primary's numbers went back": {
			{0, observation(having(290)), 300, ClassHealthy, "", 0}, {5, observation(having(290)), 300, ClassHealthy, "", 5},
			{9, observation(having(3)), 3, ClassHealthy, "", 0}, {60, observation(having(3)), 3, ClassHealthy, "", 0}},
		"set up by a position, after the last write": {
			{0, observation(byPosition), 10, ClassHealthy, "", 0}, {60, observation(byPosition), 10, ClassHealthy, "", 0},
			{61, observation(byPosition), 11, ClassHealthy, "", 0}, {100, observation(byPosition), 11, ClassTransient, Stalled, 39}},
		"delayed on purpose": {
			{0, observation(received(11, 2), delayed(time.Hour)), 11, ClassHealthy, "", 0}, {3600, observation(received(11, 2), delayed(time.Hour)), 11, ClassHealthy, "", 3600}},
		"delayed, and nothing comes": {
			{0, observation(received(10, 2), delayed(time.Hour)), 11, ClassHealthy, "", 0}, {60, observation(received(10, 2), delayed(time.Hour)), 11, ClassTransient, Stalled, 60}},
	} {
		t.Run(name, func(t *testing.T) {
			var m Memory
			for _, s := range story {
				var d assessed
				d, m = diagnose(m, s.seen, s.facts(), clock(s.at), Limits{MaxLag: 10 * time.Second, StableAfter: 10 * time.Second})
				if d.Class != s.class || d.Reason != s.reason || d.Lag != (Lag{time.Duration(s.lag) * time.Second, true}) {
					t.Errorf("second %d: %s/%s, %s behind; wanted %s/%s, %d", s.at, d.Class, d.Reason, d.Lag.Behind, s.class, s.reason, s.lag)
				}
			}
		})
	}
}

// TestLagOfAChainedReplica checks that it does not count as stalled while its source lacks the same transactions, and
// that its lag is at least its source's.
func TestLagOfAChainedReplica(t *testing.T) {
	known := func(d time.Duration) Lag { return Lag{Behind: d, Known: true} }
	for name, c := range map[string]struct {
		source Lag
		reason ID
		lag    time.Duration
		words  string
	}{
		"its source has it":                   {known(0), Stalled, 40 * time.Second, "received nothing for 40s"},
		"its source lacks it, too":            {known(40 * time.Second), Lagging, 40 * time.Second, "its source db2 is itself 40s behind"},
		"its source is further back by far":   {known(time.Hour), Lagging, time.Hour, "db2 is itself 1h behind"},
		"what its source has is not known":    {Lag{}, Lagging, 40 * time.Second, "db2 is unreachable or not replicating"},
		"its source had it a few seconds ago": {known(20 * time.Second), Lagging, 40 * time.Second, "its source db2"},
	} {
		var d assessed
		var m Memory
		for _, at := range []int{0, 40} {
			p := lagStep{primary: 11}.facts()
			p.Intermediate, p.SourceLag = "db2", c.source
			d, m = diagnose(m, observation(), p, clock(at), Limits{MaxLag: 10 * time.Second})
		}
		if d.Reason != c.reason || d.Lag.Behind != c.lag || !strings.Contains(d.State.Describe().Plain, c.words) {
			t.Errorf("%s: %s, %s behind: %s", name, d.Reason, d.Lag.Behind, d.State.Describe().Plain)
		}
	}
}

// TestLagHistoryIsBounded also checks that the oldest entry is kept.
func TestLagHistoryIsBounded(t *testing.T) {
	var b backlog
	obs := observation()
	for at := range 10000 {
		b = b.next(&obs, PrimaryFacts{Server: "u", LastGTIDs: fmt.Sprintf("u:%d", 11+at)}, clock(at))
	}
	if len(b.samples) > maxSamples || b.lag(clock(10000)) != 10000*time.Second {
		t.Errorf("%d sights, %s behind", len(b.samples), b.lag(clock(10000)))
	}
	having(5000)(&obs)
	if b = b.next(&obs, PrimaryFacts{Server: "u", LastGTIDs: "u:10010"}, clock(10000)); b.lag(clock(10000)) > 5100*time.Second || b.lag(clock(10000)) < 4000*time.Second {
		t.Errorf("half-way it is %s behind", b.lag(clock(10000)))
	}
	if b = b.next(&obs, PrimaryFacts{Server: "v", LastGTIDs: "v:1"}, clock(10001)); b.lag(clock(10002)) != time.Second {
		t.Errorf("behind a new primary by %s", b.lag(clock(10002)))
	}
}

// TestNewestOf covers sets as a server formats them, and the part of them that a replica must have.
func TestNewestOf(t *testing.T) {
	for _, c := range []struct {
		set, server, newest string
		has, lacks          Observation
	}{
		{"u:1-5:7-9,v:1-3", "u", "u:5,u:9", Observation{Executed: "u:1-9"}, Observation{Executed: "u:1-8,v:1-9"}},
		{"u:1-5:7-9", "u", "u:5,u:9", Observation{Executed: "u:1-5:9"}, Observation{Executed: "u:1-4:7-9"}},
		{"u:1-5:tag:1-2:4,v:1", "U", "u:5,u:tag:2,u:tag:4", Observation{Executed: "u:1-5:tag:1-2:4"}, Observation{Executed: "u:1-5:tag:1-2"}},
		{"v:1-3", "u", "", Observation{}, Observation{}},
		{"0-1-17,0-2-300,1-2-5", "server-id:2", "0-2-300,1-2-5", Observation{Flavor: mariadb, Executed: "0-2-300,1-2-5"}, Observation{Flavor: mariadb, Executed: "0-1-17,1-2-5", Replicated: "0-1-17,1-2-5"}},
		{"0-1-300", "server-id:1", "0-1-300", Observation{Flavor: mariadb, Executed: "0-2-301", Replicated: "0-2-301"}, Observation{Flavor: mariadb, Executed: "0-1-17,0-3-999", Replicated: "0-1-17"}},
		{"0-1-300,7-1-3", "server-id:1", "0-1-300,7-1-3", Observation{Flavor: mariadb, Executed: "0-1-300", Replicated: "0-1-300"}, Observation{Flavor: mariadb}},
	} {
		if ContainsGTID(c.set, "") || ContainsGTID(c.set, "nonsense") {
			t.Errorf("%s has a transaction without a name", c.set)
		}
		if got := LastGTIDsOf(c.set, c.server); got != c.newest {
			t.Errorf("the newest of %s in %s: %q, want %q", c.server, c.set, got, c.newest)
		}
		if c.newest != "" && (!c.has.hasAll(c.newest) || c.lacks.hasAll(c.newest)) {
			t.Errorf("%s: had by %+v %t, by %+v %t", c.newest, c.has, c.has.hasAll(c.newest), c.lacks, c.lacks.hasAll(c.newest))
		}
	}
}

// TestLagSurvivesASidecarRestart checks that the saved lag applies until the replica has caught up.
func TestLagSurvivesASidecarRestart(t *testing.T) {
	m := RestoreMemory(observation(estimate(time.Minute)), SkippedTransactions{})
	for _, s := range []lagStep{{0, observation(), 11, "", "", 60}, {5, observation(), 12, "", "", 65}, {6, observation(having(11)), 12, "", "", 1}, {7, observation(having(12)), 12, "", "", 0}} {
		var d assessed
		if d, m = diagnose(m, s.seen, s.facts(), clock(s.at), Limits{}); d.Lag.Behind != time.Duration(s.lag)*time.Second {
			t.Errorf("second %d: %s behind, want %d s", s.at, d.Lag.Behind, s.lag)
		}
	}
}

// After an outage of its host, a replica that does not receive from the primary has no estimate of what it has missed.
func TestLagIncludesAnOutageOfTheHost(t *testing.T) {
	connecting := onReceiver(ThreadConnecting, 0, "")
	for name, c := range map[string]struct {
		outsideChain bool
		steps        []lagStep
	}{
		"it replicates from a former primary": {true, []lagStep{
			{at: 3600, seen: observation(), primary: 90, lag: 3610},
			{at: 3605, seen: observation(), primary: 95, lag: 3615},
			{at: 3606, seen: observation(having(90)), primary: 95, lag: 1},
		}},
		"it connects, and its own estimate takes over": {false, []lagStep{
			{at: 3600, seen: observation(connecting), primary: 90, lag: 3610},
			{at: 3605, seen: observation(having(80), estimate(time.Minute)), primary: 95, lag: 60},
		}},
		"the primary has written nothing": {true, []lagStep{
			{at: 3600, seen: observation(), primary: 10},
			{at: 3605, seen: observation(), primary: 11},
		}},
		"only the sidecar was down": {false, []lagStep{
			{at: 3600, seen: observation(having(89)), primary: 90, lag: 10},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			saved := observation(estimate(10 * time.Second))
			saved.At = clock(0)
			m := RestoreMemory(saved, SkippedTransactions{}).replication

			for _, step := range c.steps {
				primary := step.facts()
				primary.OutsideChain = c.outsideChain
				s := m.assess(&step.seen, primary, Limits{}, clock(step.at))
				if got := max(s.Lag.Behind, s.behindPrimary); got != time.Duration(step.lag)*time.Second {
					t.Errorf("second %d: %s behind, want %d s", step.at, got, step.lag)
				}
			}
		})
	}
}

// TestStallTimeoutDoublesPerReconnect leaves time to transfer a large event.
func TestStallTimeoutDoublesPerReconnect(t *testing.T) {
	var m Memory
	var tries []int
	for at := range 1000 {
		var d assessed
		d, m = diagnose(m, observation(), lagStep{primary: 11}.facts(), clock(at), Limits{MaxLag: 10 * time.Second, StableAfter: 10 * time.Second})
		if d.State.Escalation.Remedy.Lightweight() && !d.State.Escalation.Due.After(clock(at)) {
			m.RecordAttempt(d.State.Escalation.Remedy, clock(at))
			tries = append(tries, at)
		}
	}
	if want := []int{35, 95, 215, 455, 935}; !slices.Equal(tries, want) {
		t.Errorf("tried at %v, want %v", tries, want)
	}
}

func TestIgnoredMariaDBTransactionsAreNotLag(t *testing.T) {
	for filters, want := range map[string]bool{
		"": false, "Replicate_Ignore_Domain_Ids=7, 2": true, "Replicate_Ignore_Domain_Ids=3": false, "Replicate_Do_Domain_Ids=1,3": true,
		"Replicate_Do_DB=x; Replicate_Do_Domain_Ids=2": false, "Replicate_Ignore_Server_Ids=1": true,
	} {
		o := Observation{Flavor: mariadb, Replicated: "2-1-5", Sources: []SourceStatus{{Filters: filters}}}
		if got := o.hasAll("2-1-9"); got != want {
			t.Errorf("%s: %t", filters, got)
		}
	}
}

// A scan waits for the lags in View.Lags to shrink. A configured delay never does.
func TestLagsLeaveOutConfiguredDelays(t *testing.T) {
	view := View{Self: "db2", Nodes: map[string]NodeView{}}
	add := func(name, source string, lag float64, conditions ...Condition) {
		report := Report{Node: name, ServerUUID: name, Channels: 1, SourceUUID: source, LagSeconds: &lag, Conditions: conditions}
		view.Nodes[name] = NodeView{Report: report, Alive: true, HasReport: true}
	}
	add("db2", "db1", 1)
	add("db3", "db1", 3600, Condition{ID: Delayed, Span: 3600})
	add("db4", "db3", 3601)
	add("db5", "db2", 70)
	add("db6", "db7", 6) // a replication loop
	add("db7", "db6", 7)

	want := map[string]float64{"db2": 1, "db5": 70, "db6": 6, "db7": 7}
	if got := view.Lags("", time.Minute); !maps.Equal(got, want) {
		t.Errorf("lags %v, want %v", got, want)
	}

	view.Self = "db4"
	if got := view.Lags("", time.Minute); got["db4"] != 3601 {
		t.Errorf("a node cannot compare its rows while it is behind, but its own lag is left out: %v", got)
	}
}
