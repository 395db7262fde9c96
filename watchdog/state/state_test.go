package state

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// inputsOf returns db2's inputs for an observation, in a cluster whose primary is db1.
func inputsOf(obs Observation, doubts ...ID) Inputs {
	v := clusterWithRecord()
	in := Inputs{Current: obs, View: v, Cluster: ClusterRecord{Quorum: true, Primary: v.Primary}, LeftOfflineBy: "r1",
		Limits: Limits{MaxReportAge: time.Minute, MaxLag: 10 * time.Second, AutoRepoint: true, RepointAfter: time.Minute}}
	in.Current.At, in.Current.ServerUUID = now, "uuid-db2"
	for _, id := range doubts {
		in.DataConditions = append(in.DataConditions, Condition{ID: id, Since: StampOf(now.Add(-time.Hour)), Quoted: "found"})
	}
	return in
}

// belowFormerPrimary makes db2 replicate from db3, a read-only former primary.
func belowFormerPrimary(in Inputs) Inputs {
	attachTo(in.View, "db2", "db3")
	change(in.View, "db3", func(n *NodeView) { n.Channels, n.SourceUUID, n.SourceAddress = 0, "", "" })
	in.Cluster.FormerPrimaries, in.Current.Sources[0].UUID = []string{"uuid-db3"}, "uuid-db3"
	return in
}

// madeWritable makes db2 writable, without a source.
func madeWritable(in Inputs) Inputs {
	in.Current.Sources, in.Current.ReadOnly, in.Current.SuperReadOnly = nil, false, false
	change(in.View, in.View.Self, func(n *NodeView) { n.Channels, n.SourceUUID, n.SourceAddress, n.Writable = 0, "", "", true })
	return in
}

// peerResponse is a node's response to a peer's query.
type peerResponse struct {
	Report      Report
	Observation Observation
	Diagnosis   Diagnosis
}

func (a *peerResponse) State(name, primary string) State {
	return FromPeer(a.Report, a.Diagnosis, &a.Observation, name, primary)
}

// threeViewsOf returns a node's state as it assesses it, as gossip delivers it, and as a direct query returns it.
func threeViewsOf(t *testing.T, in Inputs) (own, heard, asked State) {
	t.Helper()
	own, m := Assess(Memory{}, in, now)
	sent, err := json.Marshal(peerResponse{Report: m.Report(own, nil, in.Current, in.Current, now), Observation: in.Current, Diagnosis: Diagnose("db2", own, nil)})
	var got peerResponse
	if err != nil || json.Unmarshal(sent, &got) != nil {
		t.Fatalf("%s: %v", sent, err)
	}
	self := in.View.Self
	v := View{Nodes: map[string]NodeView{self: {Report: got.Report, Alive: true, HasReport: true}}}
	return own, v.StateOf(self, "db1", time.Minute), got.State(self, "db1")
}

// TestNoConditionHidesAnother checks that actions on data depend on all conditions, although class and reason name only
// one.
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
	elsewhere := func(in Inputs) Inputs { attachTo(in.View, "db2", "db3"); restartWritable(in.View, "db3"); return in }
	for name, c := range map[string]struct {
		in      Inputs
		offered string // health, class, reason and rung
		fit     string // as who asks it is told
	}{
		"healthy":                             {inputsOf(observation()), "healthy: healthy, ", "read write count give rely lead prefer"},
		"behind, and lacks a table":           {inputsOf(observation(late), ObjectsMissing), "broken: lagging (objects-missing), wait", "read write lead"},
		"behind, and left offline":            {inputsOf(observation(late, offline)), "broken: lagging (left-closed), wait", ""},
		"errant transactions, and extra rows": {inputsOf(observation(), ErrantTransactions, RowsExtra), "healthy: healthy (rows-surplus), ", "read write count lead prefer"},
		"left behind, and half repaired":      {belowFormerPrimary(inputsOf(observation(), RepairUnfinished)), "broken: divergent (other-source), follow", "write prefer"},
		"left behind, and lacks a table":      {belowFormerPrimary(inputsOf(observation(), ObjectsMissing)), "broken: healthy (other-source), follow", "read write"},
		"left behind, and history lost":       {belowFormerPrimary(inputsOf(observation(), HistoryLost)), "unknown: unknown (history-lost), wait", "read write prefer"},
		"left behind, on a full disk":         {belowFormerPrimary(inputsOf(observation(onApplier(13121, ""), full))), "broken: resource (disk-full), wait", "write"},
		"stalled on a full disk":              {inputsOf(observation(onApplier(13121, ""), full)), "broken: resource (disk-full), wait", "write"},
		"elsewhere, and behind":               {elsewhere(inputsOf(observation(late))), "lagging: lagging (lag), wait", "read write give prefer"},
		"elsewhere, and rows beyond":          {elsewhere(inputsOf(observation(), RowsExtra)), "broken: healthy (rows-surplus), ", "read write count prefer"},
		"hangs, and is to be rebuilt":         {inputsOf(Observation{Failure: FailureHung}, DiscardedHistory), "unknown: unknown (no-answer), wait", "read write"},
		"a Group Replication member":          {inputsOf(observation(func(o *Observation) { o.GroupMember = true })), "unknown: unknown (group-member), wait", "read write lead"},
		"writable beside the primary":         {madeWritable(inputsOf(observation())), "healthy: healthy, ", "read write prefer"},
		"that, a full disk, history lost":     {madeWritable(inputsOf(observation(full), HistoryLost)), "unknown: unknown (disk-full), wait", "read write prefer"},
		"the primary, on a full disk":         {madeWritable(primary(inputsOf(observation(full)))), "healthy: healthy (disk-full), ", "read write count give lead prefer"},
		"that, and a source left":             {leftOn(primary(inputsOf(observation(full)))), "healthy: healthy (disk-full), ", "read write count give lead prefer"},
		"the primary, history lost":           {madeWritable(primary(inputsOf(observation(), HistoryLost))), "healthy: healthy (history-lost), ", "read write count give prefer"},
	} {
		own, heard, asked := threeViewsOf(t, c.in)
		if got := string(own.Health()) + ": " + own.Cause().Message() + ", " + string(own.Escalation.Remedy); got != c.offered {
			t.Errorf("%s: %s, want %s", name, got, c.offered)
		}
		if got := allowedUses(asked); got != c.fit {
			t.Errorf("%s: it is fit to %q, want %q: %+v", name, got, c.fit, asked.Conditions)
		}
		short := (&Memory{}).Report(own, nil, c.in.Current, c.in.Current, now)
		short.Conditions = nil // as in the shortest form of a report
		if fault := own.Find(ThreadFault); fault.ID != "" && short.ReportedState().May(CountAsServing|Read) == Yes {
			t.Errorf("%s: by class and reason alone it serves", name)
		}
		if got, want := allowedUses(heard), strings.NewReplacer(" give", "", " rely", "").Replace(c.fit); got != want {
			t.Errorf("%s: by gossip it is fit to %q, want %q", name, got, want)
		}
	}
}

func TestGossipCanForbidButNeverAllow(t *testing.T) {
	_, heard, asked := threeViewsOf(t, inputsOf(observation()))
	_, broken, _ := threeViewsOf(t, inputsOf(observation(onApplier(1062, ""))))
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

// TestAnUnknownConditionForbidsEverything covers a condition from a later release, even behind a known reason, and even
// on the primary.
func TestAnUnknownConditionForbidsEverything(t *testing.T) {
	for _, name := range []string{"db1", "db3"} {
		p := peerResponse{Observation: observation(), Report: Report{Class: ClassHealthy, Conditions: []Condition{{ID: "brand-new"}}}}
		if s := p.State(name, "db1"); allowedUses(s) != "" || !strings.Contains(s.WhyNot(Donate), "does not know (brand-new)") {
			t.Errorf("%s is fit to %q: %s", name, allowedUses(s), s.WhyNot(Donate))
		}
	}
}

// TestDirectQueryUsesTheNewestProbe covers the time before the sidecar's next assessment.
func TestDirectQueryUsesTheNewestProbe(t *testing.T) {
	for name, c := range map[string]struct {
		was, is Observation
		want    string
	}{
		"it has just stopped":                {observation(), observation(onApplier(0, "")), "write"},
		"its source is just back":            {observation(onReceiver(ThreadConnecting, 2003, "")), observation(), "read write give lead prefer"},
		"it answers again":                   {Observation{Failure: FailureHung}, observation(), "read write give lead prefer"},
		"it runs for a moment again":         {observation(onApplier(1062, "")), observation(), "read write lead"},
		"it has just been made writable too": {observation(), madeWritable(inputsOf(observation())).Current, "read write prefer"},
	} {
		s, m := Assess(Memory{}, inputsOf(c.was), now)
		p := peerResponse{Report: m.Report(s, nil, c.was, c.was, now), Observation: c.is, Diagnosis: Diagnose("db2", s, nil)}
		if got := allowedUses(p.State("db2", "db1")); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
	if s := (&peerResponse{Observation: observation()}).State("db2", "db1"); s.May(Donate) != NotKnown || !s.Is(Temporary) {
		t.Errorf("its sidecar has not looked yet, and knows of no doubt: %+v", s)
	}
}

// TestEarlierReleasesAreUnderstood checks that every class and reason survives a round trip, and allows no more than
// the node's own conditions do.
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

// TestEachConditionHasItsOwnStartTime checks that data age from the loss of the source, not from the next promotion,
// and that a divergence keeps its start when a more severe condition appears.
func TestEachConditionHasItsOwnStartTime(t *testing.T) {
	in := inputsOf(observation(onReceiver(ThreadConnecting, 2003, "")))
	attachTo(in.View, "db2", "db3")
	_, m := Assess(Memory{}, in, now.Add(-time.Minute))
	markDead(in.View, "db3")
	s, _ := Assess(m, in, now)
	serving := Serving{Now: now, MaxAge: time.Minute, Observation: in.Current, State: s}
	if no := serving.WhyNotReplica(10 * time.Second); !s.Has(Orphaned) || !s.Since.Equal(now) || !strings.HasPrefix(no, "replication is 1m behind") {
		t.Errorf("left behind since %s: %q: %+v", s.Since, no, s.Conditions)
	}

	_, m = Assess(Memory{}, belowFormerPrimary(inputsOf(observation())), now.Add(-time.Minute))
	for range 2 {
		_, m = Assess(m, inputsOf(Observation{Failure: FailureHung}), now.Add(-time.Second))
	}
	if s, _ = Assess(m, belowFormerPrimary(inputsOf(observation())), now); !s.Escalation.Due.Equal(now) {
		t.Errorf("after looks that failed it follows at %s", s.Escalation.Due)
	}

	_, m = Assess(Memory{}, inputsOf(observation(onApplier(1062, ""))), now.Add(-time.Minute))
	s, _ = Assess(m, inputsOf(observation(onApplier(1062, ""), onReceiver(ThreadStopped, 13117, ""))), now)
	if c := s.Divergence(); s.Fault().ID != Configuration || c.ID != DuplicateKey || !c.Since.Equal(now.Add(-time.Minute)) {
		t.Errorf("behind a fault of the receiver: %+v", s.Conditions)
	}

	in = inputsOf(observation(), RepairUnfinished)
	in.DataConditions[0].Since = Stamp{} // its note cannot be read
	_, m = Assess(Memory{}, in, now.Add(-time.Minute))
	if s, _ = Assess(m, in, now); !s.Since.Equal(now.Add(-time.Minute)) || s.Escalation.Remedy != RemedyRebuild {
		t.Errorf("a doubt that does not say since when: %s, %s", s.Since, s.Escalation.Remedy)
	}
}

// TestAssessIsPure checks that assessing again before an action changes no memory.
func TestAssessIsPure(t *testing.T) {
	first, m := Assess(Memory{}, inputsOf(observation(onApplier(1062, "")), RowsDiffer), now)
	before, _ := json.Marshal(first)
	Assess(m, belowFormerPrimary(inputsOf(observation(onApplier(1205, "")))), now.Add(time.Second))
	again, _ := Assess(m, inputsOf(observation(onApplier(1062, "")), RowsDiffer), now)
	for _, s := range []State{first, again} {
		if after, _ := json.Marshal(s); string(after) != string(before) {
			t.Errorf("%s, before %s", after, before)
		}
	}
}

// TestDataConditionSurvivesBehindAMoreSevereOne checks that class and reason name the most severe condition, and that
// the other is still listed.
func TestDataConditionSurvivesBehindAMoreSevereOne(t *testing.T) {
	lost, missing, own := HistoryLost, ObjectsMissing, ErrantTransactions
	runs, diverged, leads := observation(), observation(onApplier(1062, "")), observation(func(o *Observation) { o.Sources, o.ReadOnly, o.SuperReadOnly = nil, false, false })
	for _, c := range []struct {
		name, self string
		obs        Observation
		by         ID
		want       string
		kept       bool
	}{
		{"a broken replica waits too", "db2", diverged, lost, "unknown (history-lost)", true},
		{"the primary serves", "db1", leads, lost, "healthy (history-lost)", true},
		{"one that is down is down", "db2", observation(down), lost, "unreachable (server-down)", true},
		{"a table is missing", "db2", runs, missing, "healthy (objects-missing)", true},
		{"a primary that lacks a table is the measure itself", "db1", leads, missing, "healthy", false},
		{"it has errant transactions", "db2", runs, own, "healthy (errant)", true},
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

func TestPrimaryWithANewerRecordThanTheCaller(t *testing.T) {
	p := peerResponse{Observation: madeWritable(inputsOf(observation())).Current, Report: Report{Conditions: []Condition{{ID: SupersededWritable}}}}
	if s := p.State("db1", "db1"); s.May(HoldOnlyCopy) != No || s.May(CountAsServing) != No {
		t.Errorf("it says that another has taken its place, and is fit to %q", allowedUses(s))
	}
}

func TestFilteredReplicaKeepsItsOldDatadir(t *testing.T) {
	for filters, want := range map[string]Eligibility{"": Yes, "replicate-do-db=a": No} {
		if own, _, _ := threeViewsOf(t, inputsOf(observation(func(o *Observation) { o.Sources[0].Filters = filters }))); own.May(HoldOnlyCopy) != want {
			t.Errorf("filters %q: %d, want %d", filters, own.May(HoldOnlyCopy), want)
		}
	}
}
