package admin

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestVerdict(t *testing.T) {
	for says, c := range map[string]struct {
		change func(*Status)
		want   ClusterState
	}{
		"HEALTHY: the primary db1": {func(*Status) {}, ClusterHealthy},
		"no writable primary":      {func(s *Status) { s.Writes.Node = "" }, ClusterNoWrites},
		"db1 cannot commit":        {func(s *Status) { s.Writes.Blocked = true }, ClusterNoWrites},
		"NO WRITES on db1":         {func(s *Status) { s.Writes = &state.Writes{Isolated: true} }, ClusterNoWrites},
		"split brain":              {func(s *Status) { s.Writes.Reason = "db2 is also writable" }, ClusterDegraded},
		"no quorum":                {func(s *Status) { s.Quorum = false }, ClusterDegraded},
		"db2 is unhealthy":         {func(s *Status) { s.Nodes[1].Health = state.HealthUnknown }, ClusterDegraded},
		"db2 has a warning":        {func(s *Status) { s.Nodes[1].Reason = state.RowsDiffer }, ClusterDegraded},
		"no contact with db3":      {func(s *Status) { s.NeverSeen = []string{"db3:7373"} }, ClusterDegraded},
		"failover is not ready":    {func(s *Status) { s.Failover = &state.Readiness{} }, ClusterDegraded},
		"circuit breaker":          {func(s *Status) { s.Breaker.Open = true }, ClusterDegraded},
		"paused":                   {func(s *Status) { s.Pauses = []model.Pause{{}} }, ClusterDegraded},
		"may have lost data":       {func(s *Status) { s.RecentFailovers = []RecentFailover{{NeedsAck: true}} }, ClusterDegraded},
		"db2 is unreachable": {func(s *Status) {
			last := state.Report{Conditions: []state.Condition{{ID: state.Restarting}}}.AsUnreachable()
			s.Nodes[1].Health, s.Nodes[1].Conditions = last.Health, last.Conditions
		}, ClusterDegraded},
	} {
		s := Status{Node: "db1", Quorum: true, Writes: &state.Writes{Node: "db1"}, Nodes: []NodeStatus{
			{Name: "db1", Role: state.RolePrimary, Health: state.HealthHealthy},
			{Name: "db2", Role: state.RoleReplica, Health: state.HealthHealthy},
		}}
		c.change(&s)

		v := VerdictOf(s)
		if v.State != c.want || !strings.Contains(v.Summary, says) {
			t.Errorf("got %+v, want %s and %q", v, c.want, says)
		}
		if strings.Contains(v.Failover, "failover:") {
			t.Errorf("the prefix of an active failover appears in %q", v.Failover)
		}
	}
}

func TestRecentFailovers(t *testing.T) {
	then := state.StampOf(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
	group := model.ConsensusState{Failovers: []state.RoleChange{
		{From: "db3", Failover: &state.Failover{WritableAt: then, Lossless: true}},
		{From: "db2", Failover: &state.Failover{WritableAt: then, AckedBy: "ann"}},
		{From: "db1", Failover: &state.Failover{WritableAt: then}},
	}}

	for age, want := range map[time.Duration]string{time.Hour: "db3 db1", 100 * recentFailoverAge: "db1"} {
		var from []string
		for _, f := range recentFailovers(group, then.Add(age)) {
			from = append(from, f.From)
		}
		if got := strings.Join(from, " "); got != want {
			t.Errorf("after %s status shows the failovers from %q, want %q", age, got, want)
		}
	}
}

func TestFailoverWithoutALeaseDoesNotBlameTheSettings(t *testing.T) {
	text := VerdictOf(Status{FailoverConfigured: true}).Failover
	if strings.Contains(text, "it needs") || !strings.Contains(text, "lease") || strings.HasPrefix(text, "failover:") {
		t.Error(text)
	}
}

func TestOnlyServerIsAdvisedToAddAnother(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Status)
		want   bool
	}{
		"alone":                       {func(*Status) {}, true},
		"with a replica":              {func(s *Status) { s.Nodes = append(s.Nodes, NodeStatus{Name: "db2"}) }, false},
		"before the others have come": {func(s *Status) { s.NeverSeen = []string{"db2:7373"} }, false},
		"without quorum":              {func(s *Status) { s.Quorum = false }, false},
		"before its promotion":        {func(s *Status) { s.Writes.Node = "" }, false},
		"with advice of its own":      {func(s *Status) { s.Nodes[0].Conditions = []state.Condition{{ID: state.FailoverInactive}} }, false},
	} {
		s := Status{Node: "db1", Quorum: true, Writes: &state.Writes{Node: "db1"}, Nodes: []NodeStatus{{Name: "db1"}}}
		c.change(&s)
		if got := VerdictOf(s).Failover; strings.Contains(got, state.AddServersHint) != c.want {
			t.Errorf("%s: %s", name, got)
		}
	}
}
