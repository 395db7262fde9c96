package watchdog

import (
	"strings"
	"testing"
	"time"
)

// TestServing: what a load balancer is told of a node in each state.
func TestServing(t *testing.T) {
	replica := func(change func(*Serving)) Serving {
		s := Serving{
			Node: "db2", Now: clock(60), Fresh: 8 * time.Second, MaxLag: 10 * time.Second, Observation: seen(),
			Diagnosis: Diagnosis{Class: ClassHealthy}, OwnRole: RoleVerdict{Role: RoleReplica, Primary: "db1", Why: "replicates from db1"},
		}
		s.Observation.At = clock(59)
		if change != nil {
			change(&s)
		}
		return s
	}
	primary := func(change func(*Serving)) Serving {
		return replica(func(s *Serving) {
			s.OwnRole = RoleVerdict{Role: RolePrimary, Primary: "db2"}
			s.Observation.Sources, s.Observation.ReadOnly, s.Observation.SuperReadOnly = nil, false, false
			if change != nil {
				change(s)
			}
		})
	}
	step := func(trigger string, step Step, waits string) func(*Serving) {
		return func(s *Serving) { s.Progress = &Progress{Trigger: trigger, Step: step, Waits: waits} }
	}
	away := func(for_ time.Duration) func(*Serving) {
		return func(s *Serving) {
			s.Observation.Sources[0].Receiver.Running, s.Observation.Sources[0].Lag = ThreadConnecting, Lag{}
			s.Diagnosis = Diagnosis{Class: ClassTransient, Reason: ReasonConnecting, Since: StampOf(s.Now.Add(-for_))}
		}
	}
	const yes = ""
	for name, c := range map[string]struct {
		s                Serving
		replica, primary string // words of the refusal
	}{
		"a healthy replica":            {replica(nil), yes, "not the primary: replicates from db1"},
		"the primary":                  {primary(nil), "not a replica", yes},
		"a primary that is read-only":  {primary(func(s *Serving) { s.Observation.ReadOnly = true }), "not a replica", "read-only"},
		"two writable nodes":           {primary(func(s *Serving) { s.OwnRole = RoleVerdict{Role: RoleUnknown, Why: "several nodes are writable"} }), "not a replica", "several nodes"},
		"an old look":                  {replica(func(s *Serving) { s.Observation.At = clock(30) }), "not answered for 30s", "not answered for 30s"},
		"a dead server":                {replica(func(s *Serving) { s.Observation.Reachable = false }), "does not answer", "does not answer"},
		"closed to clients":            {replica(func(s *Serving) { s.Observation.OfflineMode = true }), "offline_mode", "offline_mode"},
		"full":                         {replica(func(s *Serving) { s.Observation.Connections, s.Observation.MaxConnections = 151, 151 }), "no client gets in", "not the primary"},
		"a full primary":               {primary(func(s *Serving) { s.Observation.Connections, s.Observation.MaxConnections = 151, 151 }), "not a replica", yes},
		"behind":                       {replica(func(s *Serving) { s.Observation.Sources[0].Lag.Behind = 11 * time.Second }), "11s behind, allowed are 10s", "not the primary"},
		"a lag that is not known":      {replica(func(s *Serving) { s.Observation.Sources[0].Lag = Lag{} }), "not known", "not the primary"},
		"the source away for a moment": {replica(away(4 * time.Second)), yes, "not the primary"},
		"the source away for long":     {replica(away(14 * time.Second)), "14s behind", "not the primary"},
		"behind when the source left": {replica(func(s *Serving) {
			away(4 * time.Second)(s)
			s.Observation.Sources[0].Lag = Lag{Behind: time.Minute, Known: true}
		}), "1m0s behind", "not the primary"},
		"delayed when the source left": {replica(func(s *Serving) {
			away(4 * time.Second)(s)
			s.Observation.Sources[0].Delay = time.Hour
		}), "1h0m0s behind", "not the primary"},
		"a receiver that gave up its source": {replica(func(s *Serving) {
			away(4 * time.Second)(s)
			s.Observation.Sources[0].Receiver = ThreadStatus{Running: ThreadStopped, Errno: 2003, Message: "error connecting to source"}
		}), yes, "not the primary"},
		"a receiver that somebody stopped":    {replica(func(s *Serving) { s.Observation.Sources[0].Receiver.Running = ThreadStopped }), "does not run", "not the primary"},
		"rows that are being repaired":        {replica(func(s *Serving) { s.Diagnosis = Diagnosis{Class: ClassDivergent, Reason: ReasonHalfRepaired} }), "half repaired", "not the primary"},
		"copying":                             {replica(step(TriggerAuto, StepStage, "")), yes, "not the primary"},
		"about to be exchanged":               {replica(step(TriggerAuto, StepRehearse, "")), "exchanged", "exchanged"},
		"a finished copy that waits":          {replica(step(TriggerManual, StepStop, "no quorum")), yes, "not the primary"},
		"the new server, not yet verified":    {replica(step(TriggerAuto, StepVerify, "")), "exchanged", "exchanged"},
		"going back":                          {replica(step(TriggerRollback, StepPreflight, "")), "exchanged", "exchanged"},
		"wiped first":                         {replica(step(TriggerManual, StepWipe, "")), "exchanged", "exchanged"},
		"a drill, which never touches anyone": {replica(step(TriggerDrill, StepRehearse, "")), yes, "not the primary"},
	} {
		for what, is := range map[string][2]string{"replica": {c.s.NotReplica(c.s.MaxLag), c.replica}, "primary": {c.s.NotPrimary(), c.primary}} {
			if got, want := is[0], is[1]; (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("%s as a %s: %q, want %q", name, what, got, want)
			}
		}
	}
}

// TestNoCandidateInTheMiddleOfARebuild: it still serves reads, and may lack rows or be
// exchanged a moment later. A drill changes nothing.
func TestNoCandidateInTheMiddleOfARebuild(t *testing.T) {
	for name, c := range map[string]struct {
		progress *Progress
		reason   string // of the diagnosis
		want     string
	}{
		"a healthy replica": {nil, "", ""},
		"copying":           {&Progress{Trigger: TriggerAuto, Step: StepStage}, "", "being rebuilt: auto, step stage"},
		"a finished copy":   {&Progress{Trigger: TriggerManual, Step: StepStop, Waits: "no quorum"}, "", "being rebuilt"},
		"a repair":          {&Progress{Trigger: TriggerAuto, Step: StepRepair}, "", "being rebuilt"},
		"half repaired":     {nil, ReasonHalfRepaired, "half repaired"},
		"a drill":           {&Progress{Trigger: TriggerDrill, Step: StepStage}, "", ""},
	} {
		s := Serving{Now: clock(1), Fresh: time.Minute, Observation: seen(), OwnRole: RoleVerdict{Role: RoleReplica}, Progress: c.progress, Diagnosis: Diagnosis{Reason: c.reason}}
		s.Observation.At = clock(0)
		s.Observation.Sources[0].Lag = Lag{Known: true}
		if got := s.NotCandidate(time.Minute); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestWhoIsBetter: a replica with a flaw leaves it only to one that would take over by what it
// tells. Each of these cases would else end all writes once the primary is dead.
func TestWhoIsBetter(t *testing.T) {
	late := 11.0
	for name, c := range map[string]struct {
		change func(n *NodeView)
		better bool
	}{
		"it replicates":            {func(*NodeView) {}, true},
		"an earlier release":       {func(n *NodeView) { n.Class, n.Reason = ClassTransient, ReasonSourceUnreachable }, true},
		"its source is away":       {func(n *NodeView) { n.Class, n.Reason, n.Doubt = ClassTransient, ReasonConnecting, ReasonRowsUnproven }, true},
		"a flaw behind that":       {func(n *NodeView) { n.Class, n.Reason, n.Doubt = ClassTransient, ReasonConnecting, ReasonObjectsMissing }, false},
		"a flaw":                   {func(n *NodeView) { n.Reason = ReasonRowsDiffer }, false},
		"a flaw of later releases": {func(n *NodeView) { n.Doubt = "of a later release" }, false},
		"silent":                   {func(n *NodeView) { n.Age = time.Minute }, false},
		"dead":                     {func(n *NodeView) { n.Reachable = false }, false},
		"closed to clients":        {func(n *NodeView) { n.Offline = true }, false},
		"without binary logs":      {func(n *NodeView) { n.Log = "" }, false},
		"being rebuilt":            {func(n *NodeView) { n.Progress = &Progress{Trigger: TriggerAuto, Step: StepStage} }, false},
		"a drill":                  {func(n *NodeView) { n.Progress = &Progress{Trigger: TriggerDrill, Step: StepStage} }, true},
		"stopped":                  {func(n *NodeView) { n.Class, n.Reason = ClassStopped, ReasonThreadsStopped }, false},
		"late":                     {func(n *NodeView) { n.Class, n.Reason, n.LagSeconds = ClassLagging, ReasonLag, &late }, false},
		"of no cluster":            {func(n *NodeView) { n.SourceUUID = "elsewhere" }, false},
	} {
		l := pairOf("db2", func(nodes map[string]NodeView) {
			n := NodeView{Alive: true, Heard: true, Report: Report{Node: "db3", ServerUUID: "three", Reachable: true, Class: ClassHealthy, Channels: 1, SourceUUID: "one", Log: "binlog.000001"}}
			c.change(&n)
			nodes["db3"] = n
		})
		l.doubt = ReasonRowsDiffer
		l.obs.Sources[0].Receiver = ThreadStatus{Running: ThreadConnecting} // the primary is dead
		s := l.Serving()
		if got := s.NotCandidate(10 * time.Second); (got != "") != c.better || c.better && !strings.HasSuffix(got, ": make db3 the primary") {
			t.Errorf("%s: %q", name, got)
		}
	}
}

// TestServingSaysNothingOfTheData: who asks may be anybody, and the message of an
// error may hold a row.
func TestServingSaysNothingOfTheData(t *testing.T) {
	s := Serving{Now: clock(1), Fresh: time.Minute, Observation: seen(), OwnRole: RoleVerdict{Role: RoleReplica},
		Diagnosis: Diagnosis{Class: ClassDivergent, Reason: "duplicate-key", Detail: "Duplicate entry 'alice' for key", Evidence: Evidence{Message: "alice"}}}
	s.Observation.At = clock(0)
	s.Observation.Sources[0].Applier = ThreadStatus{Running: ThreadStopped, Errno: 1062, Message: "Duplicate entry 'alice' for key"}
	if got := s.NotReplica(time.Minute); got != "replication does not run: divergent (duplicate-key)" {
		t.Error(got)
	}
}

// servingLoop is a Loop that knows a view and nothing else.
type servingLoop struct {
	Cluster
	Healer
	view View
}

func (s *servingLoop) View() View          { return s.view }
func (s *servingLoop) Progress() *Progress { return nil }

// pairOf is db1, the primary, with its replica db2, and the loop of one of them.
func pairOf(node string, change func(nodes map[string]NodeView)) *Loop {
	nodes := map[string]NodeView{
		"db1": {Alive: true, Heard: true, Report: Report{Node: "db1", SQLAddress: "db1:3306", ServerUUID: "one", Writable: true, Reachable: true}},
		"db2": {Alive: true, Heard: true, Report: Report{Node: "db2", SQLAddress: "db2:3306", ServerUUID: "two", Reachable: true, Channels: 1, SourceUUID: "one"}},
	}
	if change != nil {
		change(nodes)
	}
	known := &servingLoop{view: View{Self: node, Nodes: nodes}}
	l := &Loop{o: LoopOptions{Node: node, Policy: fixed(Policy{Fresh: 8 * time.Second}), Diagnose: fixed(DiagnoseConfig{MaxLag: 10 * time.Second}), Cluster: known, Healer: known}}
	l.obs = seen(func(o *Observation) {
		o.At = time.Now()
		if node == "db1" {
			o.Sources, o.ReadOnly, o.SuperReadOnly = nil, false, false
		}
	})
	l.lastSeen = l.obs
	return l
}

// TestServingWithoutAnAnswer: a look that took too long, and an account of the
// watchdog's own that is refused on all nodes at once, take no primary from its clients.
func TestServingWithoutAnAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		trouble          Trouble
		since            time.Duration
		primary, replica string
	}{
		"down":               {TroubleDown, time.Second, "does not answer", "does not answer"},
		"slow":               {TroubleHung, time.Second, "", ""},
		"hung":               {TroubleHung, 9 * time.Second, "not answered for 9s", "not answered for 9s"},
		"denied":             {TroubleDenied, time.Second, "", ""},
		"denied for an hour": {TroubleDenied, time.Hour, "", "how far it is behind is not known"},
		"full":               {TroubleFull, time.Second, "", "no client gets in"},
		"full for an hour":   {TroubleFull, time.Hour, "", "no client gets in"},
	} {
		ask := func(node string) Serving {
			l := pairOf(node, func(nodes map[string]NodeView) {
				n := nodes[node]
				n.Reachable, n.Writable = false, false
				nodes[node] = n
			})
			l.lastSeen.At = time.Now().Add(-c.since)
			l.obs = Observation{At: time.Now(), Trouble: c.trouble}
			return l.Serving()
		}
		primary, replica := ask("db1"), ask("db2")
		for what, is := range map[string][2]string{"primary": {primary.NotPrimary(), c.primary}, "replica": {replica.NotReplica(time.Minute), c.replica}} {
			if got, want := is[0], is[1]; (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("a %s that is %s: %q, want %q", what, name, got, want)
			}
		}
	}
}

// TestServingAfterAFailoverUnseen: a primary that its watchdog cannot ask is none any
// more once another node can be written to.
func TestServingAfterAFailoverUnseen(t *testing.T) {
	l := pairOf("db1", func(nodes map[string]NodeView) {
		primary, replica := nodes["db1"], nodes["db2"]
		primary.Reachable, primary.Writable = false, false
		replica.Writable, replica.Channels, replica.SourceUUID = true, 0, ""
		nodes["db1"], nodes["db2"] = primary, replica
	})
	l.obs = Observation{At: time.Now(), Trouble: TroubleDenied}
	s := l.Serving()
	if got := s.NotPrimary(); !strings.Contains(got, "several nodes are writable: db1, db2") {
		t.Error(got)
	}
}

// TestServingBesideAWritableReplica: a read_only that is off by mistake takes no writes
// from the primary, unless that replica may have been made the new one.
func TestServingBesideAWritableReplica(t *testing.T) {
	for name, c := range map[string]struct {
		change func(n *NodeView, nodes map[string]NodeView)
		clear  bool
	}{
		"it replicates":    {func(*NodeView, map[string]NodeView) {}, true},
		"it was stopped":   {func(n *NodeView, _ map[string]NodeView) { n.Halted = true }, false},
		"it has no source": {func(n *NodeView, _ map[string]NodeView) { n.Channels, n.SourceUUID = 0, "" }, false},
		"another follows it": {func(_ *NodeView, nodes map[string]NodeView) {
			nodes["db3"] = NodeView{Alive: true, Heard: true, Report: Report{Node: "db3", Reachable: true, Channels: 1, SourceUUID: "two"}}
		}, false},
	} {
		for _, node := range []string{"db1", "db2"} {
			s := pairOf(node, func(nodes map[string]NodeView) {
				n := nodes["db2"]
				n.Writable = true
				c.change(&n, nodes)
				nodes["db2"] = n
			}).Serving()
			s.Observation.ReadOnly, s.Observation.SuperReadOnly = false, false
			if got := s.NotPrimary(); (got == "") != (c.clear && node == "db1") {
				t.Errorf("%s, %s: %q", name, node, got)
			}
		}
	}
}
