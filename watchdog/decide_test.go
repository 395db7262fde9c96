package watchdog

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/config"
)

var now = time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)

// cluster is db1 the primary with two replicas, all healthy, seen from db2.
func cluster() View {
	v := View{Self: "db2", Nodes: map[string]NodeView{}}
	for i, name := range []string{"db1", "db2", "db3"} {
		n := NodeView{Alive: true, Heard: true}
		n.Report = Report{
			Node: name, Health: HealthHealthy, Class: ClassHealthy, Reachable: true, MayDonate: true,
			SQLAddress: fmt.Sprintf("10.0.0.%d:3306", i+1), ServerUUID: "uuid-" + name, Flavor: "mysql", Version: "9.7.4",
		}
		if name == "db1" {
			n.Writable = true
		} else {
			n.Channels, n.SourceAddress, n.SourceUUID = 1, "10.0.0.1:3306", "uuid-db1"
		}
		v.Nodes[name] = n
	}
	return v
}

func change(v View, name string, f func(*NodeView)) View {
	n := v.Nodes[name]
	f(&n)
	v.Nodes[name] = n
	return v
}

func replicaObservation() Observation {
	return Observation{
		At: now, Reachable: true, Flavor: "mysql", Version: "9.7.4", VersionNumber: 90704, Executed: "uuid-db1:1-100",
		ReadOnly: true, SuperReadOnly: true,
		Sources: []SourceStatus{{
			Host: "10.0.0.1", Port: 3306, UUID: "uuid-db1", Lag: Lag{Known: true},
			Receiver: ThreadStatus{Running: ThreadRunning}, Applier: ThreadStatus{Running: ThreadRunning},
		}},
	}
}

// inState is a replica that has been in a condition for two minutes, at the mildest of its cures;
// without one it is well.
func inState(id ID) State {
	s := State{Role: RoleReplica, Direct: true, Since: StampOf(now.Add(-2 * time.Minute))}
	if id != "" {
		s = s.With(Condition{ID: id, Since: s.Since, GTID: "uuid-db1:101"})
	}
	s.Turn.Cures = id.Cures()
	if len(s.Turn.Cures) > 0 {
		s.Turn.Rung = s.Turn.Cures[0]
	} else if !s.InTime() {
		s.Turn.Rung = RungWait
	}
	return s
}

// well is what a node answers that is, by that look at its server.
func well(obs Observation) *PeerState {
	return &PeerState{Observation: obs, Diagnosis: Diagnosis{Class: ClassHealthy}, Contents: Contents{Bytes: 1}}
}

// none is a question asked and no obstacle found.
var none = Answer{Asked: true}

// broken is db2 with a row missing for long enough, all facts gathered and
// good: it would act.
func broken() Input {
	v := cluster()
	change(v, "db2", func(n *NodeView) { n.Health, n.Class, n.Reason = HealthBroken, ClassDivergent, "row-missing" })
	primary := replicaObservation()
	primary.ReadOnly, primary.SuperReadOnly, primary.Sources = false, false, nil
	self := replicaObservation()
	self.ServerID = 2
	return Input{
		View:   v,
		State:  inState(ReasonRowMissing),
		Lease:  LeaseState{Quorum: true, ClusterID: "c"},
		Policy: defaultPolicy(),
		Facts: &Facts{
			Self: self, Primary: well(primary), Free: 100, Need: 10, Methods: []string{"clone", "xtrabackup"},
			Errant: none, Local: Local{Asked: true}, Staging: none, Memory: none, Closed: none, NextID: NextID{ID: 2, By: ByOptionFiles}, Closable: Closable{Answer: none}, Account: none, Service: none, Encrypted: none, Engines: none,
			Donors: []DonorFacts{
				{Node: "db1", State: well(primary), Missing: none, Errant: none, Purged: none},
				{Node: "db3", State: well(replicaObservation()), Missing: none, Errant: none, Purged: none},
			},
		},
	}
}

// dead is that server dead, and known.
func dead(in *Input) {
	in.Facts.Down = &Down{Since: now.Add(-time.Minute), Dead: none}
	in.Facts.Self.Reachable, in.Facts.Self.Err = false, "connection refused"
	in.State = inState(ReasonServerDown)
	change(in.View, "db2", func(n *NodeView) { n.Reachable = false })
}

func TestDecideActsOnACurableFault(t *testing.T) {
	d := Decide(broken(), now)
	if !d.WouldAct || d.Rung != RungRebuild || d.Donor != "db3" || d.Method != "clone" {
		t.Fatalf("would act %t, rung %q, donor %q, method %q; failing: %+v", d.WouldAct, d.Rung, d.Donor, d.Method, Failing(d.Guards))
	}
}

func TestDecideWithoutFactsNeverActs(t *testing.T) {
	in := broken()
	in.Facts = nil
	if d := Decide(in, now); d.WouldAct {
		t.Fatal("would act without facts")
	}
}

func TestGuards(t *testing.T) {
	for _, c := range refusals() {
		t.Run(c.name, func(t *testing.T) {
			in := broken()
			c.spoil(&in)
			d := Decide(in, now)
			if got := strings.TrimSpace(guardIDs(Failing(d.Guards))); got != c.want {
				t.Errorf("failing guards %q, want %q", got, c.want)
			}
			if d.WouldAct != (c.want == "") {
				t.Errorf("would act: %t", d.WouldAct)
			}
			for _, g := range Failing(d.Guards) {
				if g.Reason == "" || g.Want == "" || g.Value == "" {
					t.Errorf("guard %s explains nothing: %+v", g.ID, g)
				}
			}
		})
	}
}

func TestInvariant1PrimaryIsNeverOverridden(t *testing.T) {
	all := []string{}
	for _, g := range Decide(broken(), now).Guards {
		all = append(all, g.ID)
	}
	spoils := map[string]func(*Input){
		"primary": func(in *Input) {
			change(in.View, "db2", func(n *NodeView) { n.Writable, n.Channels = true, 0 })
			change(in.View, "db1", func(n *NodeView) { n.Writable = false })
		},
		"unknown": func(in *Input) { change(in.View, "db1", func(n *NodeView) { n.Alive = false }) },
		"disk":    func(in *Input) { in.Facts.Free = 0 },
		"itself":  func(in *Input) { in.From = "db2" },
	}
	for name, spoil := range spoils {
		in := broken()
		in.Manual, in.Override = true, all
		spoil(&in)
		if d := Decide(in, now); d.WouldAct {
			t.Errorf("%s: overridden", name)
		}
	}
}

func TestManualIsTheOperatorsJudgement(t *testing.T) {
	in := broken()
	in.Manual, in.Policy.Mode = true, config.ModeObserve
	in.State = inState("")
	change(in.View, "db3", func(n *NodeView) { n.Class, n.Since = ClassDivergent, StampOf(now) }) // no concern of a healthy node
	if d := Decide(in, now); !d.WouldAct {
		t.Fatalf("failing: %+v", Failing(d.Guards))
	}
}

// So many healthy nodes stay in service; one that is drained, ill, rebuilt or
// not heard of does not count.
func TestInvariant8EnoughNodesStayInService(t *testing.T) {
	in := broken()
	in.Policy.KeepServing = 2
	if d := Decide(in, now); !d.WouldAct {
		t.Fatalf("two others serve: %+v", Failing(d.Guards))
	}
	for name, lost := range map[string]func(*NodeView){
		"drained":                 func(n *NodeView) { n.Offline = true },
		"ill":                     func(n *NodeView) { n.Class, n.Reason = ClassLagging, ReasonLag },
		"down":                    func(n *NodeView) { n.Reachable = false },
		"rebuilt":                 func(n *NodeView) { n.Progress = &Progress{ID: "other"} },
		"open beside the primary": func(n *NodeView) { n.Writable, n.Channels, n.SourceUUID, n.SourceAddress = true, 0, "", "" },
		"not heard":               func(n *NodeView) { n.Age = time.Hour },
	} {
		in := broken()
		in.Policy.KeepServing, in.View = 2, agreed()
		change(in.View, "db3", lost)
		if d := Decide(in, now); d.WouldAct || !strings.Contains(guardIDs(Failing(d.Guards)), "keep-serving") {
			t.Errorf("%s: it would act, failing %q", name, guardIDs(Failing(d.Guards)))
		}
	}
}

// Whatever is decided, each guard says what was seen and what was wanted, and
// each that does not pass says why.
func TestInvariant15EveryGuardExplainsItself(t *testing.T) {
	blind := broken()
	blind.Facts = &Facts{Self: blind.Facts.Self}
	for name, in := range map[string]Input{"all passes": broken(), "nothing is known": blind, "empty": {}} {
		d := Decide(in, now)
		if len(d.Guards) < 10 {
			t.Errorf("%s: %d guards", name, len(d.Guards))
		}
		for _, g := range d.Guards {
			if g.Value == "" || g.Want == "" || (g.Verdict == Pass) != (g.Reason == "") {
				t.Errorf("%s: %+v", name, g)
			}
		}
	}
}

func TestWishedMethod(t *testing.T) {
	for wish, want := range map[string]string{"": "clone", "clone": "clone", "xtrabackup": "xtrabackup", "mariabackup": ""} {
		in := broken()
		in.Method = wish
		if d := Decide(in, now); d.Method != want || d.WouldAct != (want != "") {
			t.Errorf("wished %q: method %q, would act %t", wish, d.Method, d.WouldAct)
		}
	}
}

func TestDonors(t *testing.T) {
	cases := []struct {
		name  string
		spoil func(*Input)
		want  string // the donor chosen
		why   string // what db3's reasons must say
	}{
		{"a replica before the primary", func(*Input) {}, "db3", ""},
		{"lagging", func(in *Input) { in.Facts.Donors[1].State.Observation.Sources[0].Lag.Behind = time.Hour }, "db1", "lags"},
		{"lag unknown", func(in *Input) { in.Facts.Donors[1].State.Observation.Sources[0].Lag.Known = false }, "db1", "lag is unknown"},
		{"threads off", func(in *Input) {
			in.Facts.Donors[1].State.Observation.Sources[0].Applier.Running = ThreadStopped
		}, "db1", "does not run"},
		{"delayed", func(in *Input) { in.Facts.Donors[1].State.Observation.Sources[0].Delay = time.Minute }, "db1", "delayed"},
		{"filtered", func(in *Input) { in.Facts.Donors[1].State.Observation.Sources[0].Filters = "REPLICATE_DO_DB=a" }, "db1", "not whole"},
		{"other engines", func(in *Input) { in.Facts.Donors[1].State.Contents.Engines = []string{"a.t (MyISAM)"} }, "db1", "a.t (MyISAM)"},
		{"other engines, overridden", func(in *Input) {
			in.Facts.Donors[1].State.Contents.Engines, in.Override = []string{"a.t (MyISAM)"}, []string{"engines"}
		}, "db3", ""},
		{"empty", func(in *Input) { in.Facts.Donors[1].State.Observation.Executed = "" }, "db1", "empty"},
		{"errant", func(in *Input) { in.Facts.Donors[1].Errant.Text = "u:1" }, "db1", "does not have"},
		{"errant unknown", func(in *Input) { in.Facts.Donors[1].Errant.Err = "no answer" }, "db1", "unknown"},
		{"stale", func(in *Input) { in.Facts.Donors[1].Missing.Text = "u:9" }, "", "lacks"},
		{"no clone plugin", func(in *Input) { in.Facts.Donors[1].State.Contents.Lacks = []string{"the clone plugin is not active"} }, "db1", "clone plugin"},
		{"offline", func(in *Input) { in.Facts.Donors[1].State.Observation.OfflineMode = true }, "db1", "offline"},
		{"lacks what is purged", func(in *Input) { in.Facts.Donors[1].Purged.Text = "u:1" }, "db1", "purged"},
		{"other version", func(in *Input) { in.Facts.Donors[1].State.Observation.VersionNumber = 80400 }, "db1", "runs"},
		{"failed with it last time", func(in *Input) {
			in.Policy.Donor.Primary = config.PrimaryAllowed
			in.Lease.History = []Record{{Node: "db2", Donor: "db3", Outcome: Failed, Started: StampOf(now.Add(-3 * time.Hour)), Ended: StampOf(now.Add(-2 * time.Hour))}}
		}, "db1", ""},
		{"failed with it last time, drilled since", func(in *Input) {
			in.Policy.Donor.Primary = config.PrimaryAllowed
			in.Lease.History = []Record{
				{Node: "db2", Trigger: TriggerDrill, Donor: "db3", Outcome: Passed, Started: StampOf(now.Add(-time.Hour)), Ended: StampOf(now.Add(-time.Minute))},
				{Node: "db2", Donor: "db3", Outcome: Failed, Started: StampOf(now.Add(-3 * time.Hour)), Ended: StampOf(now.Add(-2 * time.Hour))},
			}
		}, "db1", ""},
		{"a drill failed with it", func(in *Input) {
			in.Policy.Donor.Primary = config.PrimaryAllowed
			in.Lease.History = []Record{{Node: "db2", Trigger: TriggerDrill, Donor: "db3", Outcome: Failed, Started: StampOf(now.Add(-3 * time.Hour)), Ended: StampOf(now.Add(-2 * time.Hour))}}
		}, "db3", ""},
		{"being rebuilt", func(in *Input) {
			in.Facts.Donors[1].State.Report.Progress = &Progress{ID: "r", Trigger: TriggerAuto, Step: StepSettle}
		}, "db1", "being rebuilt"},
		{"in a drill", func(in *Input) {
			in.Facts.Donors[1].State.Report.Progress = &Progress{ID: "d", Trigger: TriggerDrill, Step: StepStage}
		}, "db1", "being drilled"},
		{"removes the copy of its drill", func(in *Input) {
			in.Facts.Donors[1].State.Report.Progress = &Progress{ID: "d", Trigger: TriggerDrill, Step: StepSettle}
		}, "db3", ""},
		{"configured out", func(in *Input) { change(in.View, "db3", func(n *NodeView) { n.MayDonate = false }) }, "db1", "never"},
		{"no answer", func(in *Input) { in.Facts.Donors[1] = DonorFacts{Node: "db3", Err: "timeout"} }, "db1", "did not answer"},
		{"primary never", func(in *Input) {
			in.Policy.Donor.Primary = config.PrimaryNever
			in.Facts.Donors[1].Errant.Text = "u:1"
		}, "", "does not have"},
		{"primary allowed but a replica is better", func(in *Input) { in.Policy.Donor.Primary = config.PrimaryAllowed }, "db3", ""},
		{"the same zone before less lag", func(in *Input) {
			change(in.View, "db2", func(n *NodeView) { n.Zone = "a" })
			change(in.View, "db3", func(n *NodeView) { n.Zone = "a" })
			in.Facts.Donors[1].State.Observation.Sources[0].Lag.Behind = 20 * time.Second
		}, "db3", ""},
		{"an operator's choice of the primary", func(in *Input) { in.From = "db1" }, "db1", ""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			in := broken()
			c.spoil(&in)
			d := Decide(in, now)
			if d.Donor != c.want {
				t.Errorf("donor %q, want %q: %+v", d.Donor, c.want, d.Donors)
			}
			for _, cand := range d.Donors {
				if cand.Name == "db3" && !strings.Contains(strings.Join(cand.Reasons, "; "), c.why) {
					t.Errorf("db3's reasons %q do not say %q", cand.Reasons, c.why)
				}
			}
		})
	}
}

// defaultPolicy is that of a file which sets nothing, but that it follows no primary by itself
// and takes a difference in GTIDs at once.
func defaultPolicy() Policy {
	c := config.Default()
	c.Policy.Follow, c.Policy.ErrantConfirm = config.FollowNever, 0
	return Policy{Policy: c.Policy, Donor: c.Donor, Fresh: 5 * time.Second}
}
