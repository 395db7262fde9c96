package recovery

import (
	"slices"
	"testing"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

var (
	now         = time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)
	recentCrash = mysqld.Crash{DataID: "1:1", DetectedAt: state.StampOf(now.Add(-time.Minute)), Setting: "sync_binlog=0"}
)

// factsAt returns the facts that the node self sees in a cluster whose primary is db1. The unverified nodes report a
// crash.
func factsAt(self string, unverified ...string) Facts {
	f := Facts{Now: now, MaxReportAge: 5 * time.Second, Local: state.Observation{Reachable: true, Flavor: "mysql", ReadOnly: self != "db1"}}
	f.View = state.View{Self: self, Primary: &state.PrimaryRecord{Node: "db1"}, Nodes: map[string]state.NodeView{}}
	for _, name := range []string{"db1", "db2", "db3"} {
		n := state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: name, Time: state.StampOf(now), Reachable: true, Class: state.ClassHealthy}}
		if slices.Contains(unverified, name) {
			n.Conditions = []state.Condition{{ID: state.CrashUnverified}}
		}
		f.View.Nodes[name] = n
	}
	return f
}

func (f Facts) withNode(name string, change func(*state.NodeView)) Facts {
	n := f.View.Nodes[name]
	change(&n)
	f.View.Nodes[name] = n
	return f
}

func (f Facts) withScan(c pass.RowComparison) Facts {
	f.Scan = c
	return f
}

// verifiedAgo makes a node report that its rows were verified d ago. The node's clock is an hour fast.
func verifiedAgo(d time.Duration) func(*state.NodeView) {
	return func(n *state.NodeView) {
		n.Time = state.StampOf(now.Add(time.Hour))
		n.RowsVerifiedAt = state.StampOf(n.Time.Add(-d))
	}
}

func TestCrashConditionsLastUntilRowsAreVerified(t *testing.T) {
	accepted := factsAt("db1")
	accepted.Accepted = &model.Acceptance{Node: "db1", At: state.StampOf(now)}
	unverified, warned := []state.ID{state.CrashUnverified}, []state.ID{state.CrashUnverified, state.CrashPossibleLoss}

	for name, c := range map[string]struct {
		facts Facts
		want  []state.ID
	}{
		"a replica not compared yet":                               {factsAt("db2"), unverified},
		"compared before the crash":                                {factsAt("db2").withScan(pass.RowComparison{EqualSince: now.Add(-time.Hour)}), unverified},
		"compared since the crash":                                 {factsAt("db2").withScan(pass.RowComparison{EqualSince: now}), nil},
		"compared with a primary that crashed":                     {factsAt("db2", "db1").withScan(pass.RowComparison{EqualSince: now}), unverified},
		"differences that cannot be repaired":                      {factsAt("db2").withScan(pass.RowComparison{Differs: true, Unrepairable: true}), []state.ID{state.CrashUnverified, state.CrashDamaged}},
		"a primary with intact replicas":                           {factsAt("db1"), warned},
		"a primary whose replica compared before the crash":        {factsAt("db1").withNode("db2", verifiedAgo(2*time.Minute)), warned},
		"a primary whose replica compared since the crash":         {factsAt("db1").withNode("db2", verifiedAgo(time.Second)), nil},
		"a primary whose crashed replica compared since the crash": {factsAt("db1", "db2").withNode("db2", verifiedAgo(time.Second)), warned},
		"compared before the clock was set back":                   {factsAt("db2").withScan(pass.RowComparison{EqualSince: now.Add(time.Hour)}), unverified},
		"a primary whose replica's clock was set back":             {factsAt("db1").withNode("db2", verifiedAgo(-time.Hour)), warned},
		"all crashed":                       {factsAt("db1", "db2", "db3"), []state.ID{state.CrashPossibleLoss}},
		"all crashed but one that is down":  {factsAt("db1", "db2").withNode("db3", func(n *state.NodeView) { n.Alive = false }), warned},
		"an operator has accepted its data": {accepted, nil},
	} {
		if got := conditionIDs(Conditions(UpdateCrash(recentCrash, c.facts), c.facts)); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestIntactReplicaIsNotRepairedFromACrashedPrimary(t *testing.T) {
	differs := pass.RowComparison{Differs: true}
	conditions := Conditions(mysqld.Crash{}, factsAt("db2", "db1").withScan(differs))
	if !slices.Equal(conditionIDs(conditions), []state.ID{state.CrashDispute}) {
		t.Errorf("beside a crashed primary: %v", conditions)
	}
	if conditions := Conditions(mysqld.Crash{}, factsAt("db2").withScan(differs)); len(conditions) > 0 {
		t.Errorf("beside an intact primary: %v", conditions)
	}

	primary := state.State{Role: state.RolePrimary, Direct: true}.With(state.Condition{ID: state.CrashUnverified})
	if primary.May(state.Donate) != state.No || primary.May(state.Write) != state.Yes {
		t.Error("a crashed primary must take writes and be no donor")
	}
}

func conditionIDs(conditions []state.Condition) (out []state.ID) {
	for _, c := range conditions {
		out = append(out, c.ID)
	}
	return out
}

func TestAcceptCoversOnlyACrashBeforeItsRun(t *testing.T) {
	for run, leaderClock := range map[state.RunID]time.Duration{"before": time.Hour, "after": -time.Hour} {
		f := factsAt("db1")
		f.Local.RunID = "after"
		f.Accepted = &model.Acceptance{Node: "db1", At: state.StampOf(now.Add(leaderClock)), Position: model.AcceptedPosition{RunID: run}}
		if got := UpdateCrash(recentCrash, f).Verified; got != (run == "after") {
			t.Errorf("accepted %s the crash: verified is %t", run, got)
		}
	}
}
