package state

import (
	"strings"
	"testing"
	"time"
)

func TestWritesOnFullDiskNeedEvidence(t *testing.T) {
	for name, test := range map[string]struct {
		conditions       []Condition
		committing       bool
		blocked, unknown bool
	}{
		"idle":                  {},
		"full, but committing":  {conditions: []Condition{{ID: DiskFull, Path: "/data"}}, committing: true},
		"full, without commits": {conditions: []Condition{{ID: DiskFull, Path: "/data"}}, blocked: true, unknown: true},
		"without inodes":        {conditions: []Condition{{ID: NoInodes, Path: "/data"}}, blocked: true, unknown: true},
		"full, and commits wait": {
			conditions: []Condition{{ID: DiskFull, Path: "/data"}, {ID: CommitsStalled}}, blocked: true,
		},
	} {
		obs := Observation{Reachable: true, Flavor: mariadb, ServerUUID: "server-id:1", Executed: "0-1-10"}
		health := State{Role: RolePrimary}
		for _, condition := range test.conditions {
			health = health.With(condition)
		}
		report := new(Memory).Report(health, nil, obs, obs, time.Now())
		report.Node, report.Committing = "db1", test.committing
		view := View{
			Self:    "db1",
			Primary: &PrimaryRecord{Node: "db1", ServerUUID: obs.ServerUUID},
			Nodes:   map[string]NodeView{"db1": {Report: report, Alive: true, HasReport: true}},
		}

		w := WritesOf(view, ClusterRecord{Quorum: true}, time.Minute)

		namesDisk := strings.Contains(w.Reason, "/data")
		if w.Node != "db1" || w.Blocked != test.blocked || w.Unknown != test.unknown || namesDisk != test.blocked {
			t.Errorf("%s: got %+v", name, w)
		}
	}
}
