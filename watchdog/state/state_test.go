package state

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// world is what db2 knows beside a look at its server, in a cluster whose primary is db1.
func world(obs Observation, doubts ...ID) Inputs {
	v := agreed()
	in := Inputs{Current: obs, View: v, Cluster: ClusterRecord{Quorum: true, Primary: v.Primary}, LeftOfflineBy: "r1",
		Limits: Limits{MaxReportAge: time.Minute, MaxLag: 10 * time.Second, AutoRepoint: true, RepointAfter: time.Minute}}
	in.Current.At, in.Current.ServerUUID = now, "uuid-db2"
	for _, id := range doubts {
		in.DataConditions = append(in.DataConditions, Condition{ID: id, Since: StampOf(now.Add(-time.Hour)), Quoted: "found"})
	}
	return in
}

// below has db2 replicate from db3, which was the primary before, and is closed.
func below(in Inputs) Inputs {
	attachTo(in.View, "db2", "db3")
	change(in.View, "db3", func(n *NodeView) { n.Channels, n.SourceUUID, n.SourceAddress = 0, "", "" })
	in.Cluster.FormerPrimaries, in.Current.Sources[0].UUID = []string{"uuid-db3"}, "uuid-db3"
	return in
}

// opened has db2 accept writes, without a source.
func opened(in Inputs) Inputs {
	in.Current.Sources, in.Current.ReadOnly, in.Current.SuperReadOnly = nil, false, false
	change(in.View, in.View.Self, func(n *NodeView) { n.Channels, n.SourceUUID, n.SourceAddress, n.Writable = 0, "", "", true })
	return in
}

// answer is what a node tells who asks it.
type answer struct {
	Report      Report
	Observation Observation
	Diagnosis   Diagnosis
}

func (a *answer) State(name, primary string) State {
	return FromPeer(a.Report, a.Diagnosis, &a.Observation, name, primary)
}

// known is a node's state as it knows that itself, as the others hear it, and as who asks is told.
func known(t *testing.T, in Inputs) (own, heard, asked State) {
	t.Helper()
	own, m := Assess(Memory{}, in, now)
	sent, err := json.Marshal(answer{Report: m.Report(own, nil, in.Current, in.Current, now), Observation: in.Current, Diagnosis: Diagnose("db2", own, nil)})
	var got answer
	if err != nil || json.Unmarshal(sent, &got) != nil {
		t.Fatalf("%s: %v", sent, err)
	}
	self := in.View.Self
	v := View{Nodes: map[string]NodeView{self: {Report: got.Report, Alive: true, HasReport: true}}}
	return own, v.StateOf(self, "db1", time.Minute), got.State(self, "db1")
}

// TestNoConditionHidesAnother: class and reason tell of one thing each. What is done to data goes by
// all that is so.
func TestNoConditionHidesAnother(t *testing.T) {
	late := func(o *Observation) { o.Sources[0].Lag.Behind = time.Minute }
	offline := func(o *Observation) { o.OfflineMode = true }
	full := func(o *Observation) { o.Host = &HostStatus{Disks: []Disk{{Path: "/srv"}}} }
	primary := func(in Inputs) Inputs { in.View.Self, in.Current.ServerUUID = "db1", "uuid-db1"; return in }
	leftOn := func(in Inputs) Inputs {
		in.Current.ReadOnly, in.Current.SuperReadOnly = false, false
		in.Current.Sources[0].Receiver.Running, in.Current.Sources[0].Applier.Running = ThreadStopped, ThreadStopped
		return in
	}
	elsewhere := func(in Inputs) Inputs { attachTo(in.View, "db2", "db3"); comesBack(in.View, "db3"); return in }
	for name, c := range map[string]struct {
		in      Inputs
		offered string // health, class, reason and rung
		fit     string // as who asks it is told
	}{
		"well":                              {world(seen()), "healthy: healthy, ", "read write count give rely lead prefer"},
		"behind, and lacks a table":         {world(seen(late), ObjectsMissing), "broken: lagging (objects-missing), wait", "read write lead"},
		"behind, and left closed":           {world(seen(late, offline)), "broken: lagging (left-closed), wait", ""},
		"own transactions, and rows beyond": {world(seen(), ErrantTransactions, RowsExtra), "healthy: healthy (rows-surplus), ", "read write count lead prefer"},
		"left behind, and half repaired":    {below(world(seen(), RepairUnfinished)), "broken: divergent (other-source), follow", "write prefer"},
		"left behind, and lacks a table":    {below(world(seen(), ObjectsMissing)), "broken: healthy (other-source), follow", "read write"},
		"left behind, and history lost":     {below(world(seen(), HistoryLost)), "unknown: unknown (history-lost), wait", "read write prefer"},
		"left behind, on a full disk":       {below(world(seen(onApplier(13121, ""), full))), "broken: resource (disk-full), wait", "write"},
		"stands on a full disk":             {world(seen(onApplier(13121, ""), full)), "broken: resource (disk-full), wait", "write"},
		"elsewhere, and behind":             {elsewhere(world(seen(late))), "lagging: lagging (lag), wait", "read write give prefer"},
		"elsewhere, and rows beyond":        {elsewhere(world(seen(), RowsExtra)), "broken: healthy (rows-surplus), ", "read write count prefer"},
		"hangs, and is to be rebuilt":       {world(Observation{Failure: FailureHung}, DiscardedHistory), "unknown: unknown (no-answer), wait", "read write"},
		"a member of a group":               {world(seen(func(o *Observation) { o.GroupMember = true })), "unknown: unknown (group-member), wait", "read write lead"},
		"open beside the primary":           {opened(world(seen())), "healthy: healthy, ", "read write prefer"},
		"that, a full disk, history lost":   {opened(world(seen(full), HistoryLost)), "unknown: unknown (disk-full), wait", "read write prefer"},
		"the primary, on a full disk":       {opened(primary(world(seen(full)))), "healthy: healthy (disk-full), ", "read write count give lead prefer"},
		"that, and a source left":           {leftOn(primary(world(seen(full)))), "healthy: healthy (disk-full), ", "read write count give lead prefer"},
		"the primary, history lost":         {opened(primary(world(seen(), HistoryLost))), "healthy: healthy (history-lost), ", "read write count give prefer"},
	} {
		own, heard, asked := known(t, c.in)
		if got := string(own.Health()) + ": " + own.Cause().Message() + ", " + string(own.Escalation.Remedy); got != c.offered {
			t.Errorf("%s: %s, want %s", name, got, c.offered)
		}
		if got := fitFor(asked); got != c.fit {
			t.Errorf("%s: it is fit to %q, want %q: %+v", name, got, c.fit, asked.Conditions)
		}
		short := (&Memory{}).Report(own, nil, c.in.Current, c.in.Current, now)
		short.Conditions = nil // as an earlier release tells it, and as a packet may
		if fault := own.Find(ThreadFault); fault.ID != "" && short.ReportedState().May(CountAsServing|Read) == Yes {
			t.Errorf("%s: by class and reason alone it serves", name)
		}
		if got, want := fitFor(heard), strings.NewReplacer(" give", "", " rely", "").Replace(c.fit); got != want {
			t.Errorf("%s: by gossip it is fit to %q, want %q", name, got, want)
		}
	}
}

// TestGossipAloneDestroysNothing: it can say no, and else that it is not known.
func TestGossipAloneDestroysNothing(t *testing.T) {
	_, heard, asked := known(t, world(seen()))
	_, broken, _ := known(t, world(seen(onApplier(1062, ""))))
	silent := change(cluster(), "db3", func(n *NodeView) { n.Age = time.Hour }).StateOf("db3", "db1", time.Minute)
	for _, u := range []Use{Donate, HoldOnlyCopy} {
		for name, c := range map[string]struct {
			s    State
			want Eligibility
		}{"asked": {asked, Yes}, "heard": {heard, NotKnown}, "heard to be broken": {broken, No}, "silent": {silent, NotKnown}, "never assessed": {State{}, NotKnown}} {
			if got := c.s.May(u); got != c.want || (got == Yes) != (c.s.WhyNot(u) == "") {
				t.Errorf("%s, use %d: %d, want %d: %q", name, u, got, c.want, c.s.WhyNot(u))
			}
		}
	}
}

// TestAnUnknownConditionForbidsEverything: of a later release, also behind a reason that is known,
// and also at the primary.
func TestAnUnknownConditionForbidsEverything(t *testing.T) {
	for _, name := range []string{"db1", "db3"} {
		p := answer{Observation: seen(), Report: Report{Class: ClassHealthy, Conditions: []Condition{{ID: "brand-new"}}}}
		if s := p.State(name, "db1"); fitFor(s) != "" || !strings.Contains(s.WhyNot(Donate), "does not know (brand-new)") {
			t.Errorf("%s is fit to %q: %s", name, fitFor(s), s.WhyNot(Donate))
		}
	}
}

// TestWhoAsksGoesByTheNewestLook: the sidecar has not made its next pass yet.
func TestWhoAsksGoesByTheNewestLook(t *testing.T) {
	for name, c := range map[string]struct {
		was, is Observation
		want    string
	}{
		"it has just stopped":         {seen(), seen(onApplier(0, "")), "write"},
		"its source is just back":     {seen(onReceiver(ThreadConnecting, 2003, "")), seen(), "read write give lead prefer"},
		"it answers again":            {Observation{Failure: FailureHung}, seen(), "read write give lead prefer"},
		"it runs for a moment again":  {seen(onApplier(1062, "")), seen(), "read write lead"},
		"it has just been opened too": {seen(), opened(world(seen())).Current, "read write prefer"},
	} {
		s, m := Assess(Memory{}, world(c.was), now)
		p := answer{Report: m.Report(s, nil, c.was, c.was, now), Observation: c.is, Diagnosis: Diagnose("db2", s, nil)}
		if got := fitFor(p.State("db2", "db1")); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
	if s := (&answer{Observation: seen()}).State("db2", "db1"); s.May(Donate) != NotKnown || !s.Is(Temporary) {
		t.Errorf("its sidecar has not looked yet, and knows of no doubt: %+v", s)
	}
}

// TestEarlierReleasesAreUnderstood: each class and reason that a node can offer comes back as they
// were, and allows no more than the node's own conditions.
func TestEarlierReleasesAreUnderstood(t *testing.T) {
	for _, r := range conditionTable {
		if r.id.reason() == noReason || r.id == SidecarUnreachable {
			continue
		}
		own := State{Role: RoleReplica, Direct: true}.With(Condition{ID: r.id})
		back := own.Cause().State()
		back.Role, back.Direct = RoleReplica, true
		if !back.Cause().Same(own.Cause()) && r.id != Unattached && r.id != AheadOfPrimary { // which never come alone
			t.Errorf("%s: %s comes back as %s", r.id, own.Cause().Message(), back.Cause().Message())
		}
		for _, u := range []Use{CountAsServing, Donate, HoldOnlyCopy} {
			if back.May(u) == Yes && own.May(u) != Yes {
				t.Errorf("%s: use %d is allowed by class and reason", r.id, u)
			}
		}
	}
}

// TestEachConditionHasItsOwnBeginning: what a client reads ages from when the source went away, not
// from when another one became the primary; and a divergence is one, whatever is graver.
func TestEachConditionHasItsOwnBeginning(t *testing.T) {
	in := world(seen(onReceiver(ThreadConnecting, 2003, "")))
	attachTo(in.View, "db2", "db3")
	_, m := Assess(Memory{}, in, now.Add(-time.Minute))
	lose(in.View, "db3")
	s, _ := Assess(m, in, now)
	serving := Serving{Now: now, MaxAge: time.Minute, Observation: in.Current, State: s}
	if no := serving.WhyNotReplica(10 * time.Second); !s.Has(Orphaned) || !s.Since.Equal(now) || !strings.HasPrefix(no, "replication is 1m behind") {
		t.Errorf("left behind since %s: %q: %+v", s.Since, no, s.Conditions)
	}

	_, m = Assess(Memory{}, below(world(seen())), now.Add(-time.Minute))
	for range 2 {
		_, m = Assess(m, world(Observation{Failure: FailureHung}), now.Add(-time.Second))
	}
	if s, _ = Assess(m, below(world(seen())), now); !s.Escalation.Due.Equal(now) {
		t.Errorf("after looks that failed it follows at %s", s.Escalation.Due)
	}

	_, m = Assess(Memory{}, world(seen(onApplier(1062, ""))), now.Add(-time.Minute))
	s, _ = Assess(m, world(seen(onApplier(1062, ""), onReceiver(ThreadStopped, 13117, ""))), now)
	if c := s.Divergence(); s.Fault().ID != Configuration || c.ID != DuplicateKey || !c.Since.Equal(now.Add(-time.Minute)) {
		t.Errorf("behind a fault of the receiver: %+v", s.Conditions)
	}

	in = world(seen(), RepairUnfinished)
	in.DataConditions[0].Since = Stamp{} // its note cannot be read
	_, m = Assess(Memory{}, in, now.Add(-time.Minute))
	if s, _ = Assess(m, in, now); !s.Since.Equal(now.Add(-time.Minute)) || s.Escalation.Remedy != RemedyRebuild {
		t.Errorf("a doubt that does not say since when: %s, %s", s.Since, s.Escalation.Remedy)
	}
}

// TestAssessIsPure: to look again before something is done changes nothing that is remembered.
func TestAssessIsPure(t *testing.T) {
	first, m := Assess(Memory{}, world(seen(onApplier(1062, "")), RowsDiffer), now)
	before, _ := json.Marshal(first)
	Assess(m, below(world(seen(onApplier(1205, "")))), now.Add(time.Second))
	again, _ := Assess(m, world(seen(onApplier(1062, "")), RowsDiffer), now)
	for _, s := range []State{first, again} {
		if after, _ := json.Marshal(s); string(after) != string(before) {
			t.Errorf("%s, before %s", after, before)
		}
	}
}

// TestWhatIsOfferedOfADoubt: class and reason tell the gravest; the doubt is there behind it.
func TestWhatIsOfferedOfADoubt(t *testing.T) {
	lost, missing, own := HistoryLost, ObjectsMissing, ErrantTransactions
	runs, diverged, leads := seen(), seen(onApplier(1062, "")), seen(func(o *Observation) { o.Sources, o.ReadOnly, o.SuperReadOnly = nil, false, false })
	for _, c := range []struct {
		name, self string
		obs        Observation
		by         ID
		want       string
		kept       bool
	}{
		{"a broken replica waits too", "db2", diverged, lost, "unknown (history-lost)", true},
		{"the primary serves", "db1", leads, lost, "healthy (history-lost)", true},
		{"one that is down is down", "db2", seen(down), lost, "unreachable (server-down)", true},
		{"a table is missing", "db2", runs, missing, "healthy (objects-missing)", true},
		{"a primary that lacks a table is the measure itself", "db1", leads, missing, "healthy", false},
		{"it has transactions of its own", "db2", runs, own, "healthy (errant)", true},
		{"a table is missing, and more is wrong", "db2", diverged, missing, "divergent (duplicate-key)", true},
	} {
		v := cluster()
		v.Self = c.self
		s, _ := Assess(Memory{}, Inputs{Current: c.obs, View: v, DataConditions: []Condition{{ID: c.by}}}, now)
		if got := s.Cause().Message(); got != c.want || s.Has(c.by) != c.kept {
			t.Errorf("%s: %s, want %s: %+v", c.name, got, c.want, s.Conditions)
		}
	}
}

// TestAPrimaryThatKnowsBetter: the asker's record may be the older one.
func TestAPrimaryThatKnowsBetter(t *testing.T) {
	p := answer{Observation: opened(world(seen())).Current, Report: Report{Conditions: []Condition{{ID: SupersededWritable}}}}
	if s := p.State("db1", "db1"); s.May(HoldOnlyCopy) != No || s.May(CountAsServing) != No {
		t.Errorf("it says that another has taken its place, and is fit to %q", fitFor(s))
	}
}

// TestNoOldDatadirGoesForAFilteredReplica: its own sidecar asks that of the state.
func TestNoOldDatadirGoesForAFilteredReplica(t *testing.T) {
	for filters, want := range map[string]Eligibility{"": Yes, "replicate-do-db=a": No} {
		if own, _, _ := known(t, world(seen(func(o *Observation) { o.Sources[0].Filters = filters }))); own.May(HoldOnlyCopy) != want {
			t.Errorf("filters %q: %d, want %d", filters, own.May(HoldOnlyCopy), want)
		}
	}
}
