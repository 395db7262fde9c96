package model

import (
	"slices"
	"testing"
	"time"

	"resilver/watchdog/state"
)

func TestDriftsOf(t *testing.T) {
	at := func(hour int) state.Stamp { return state.StampOf(time.Date(2027, 1, 1, hour, 0, 0, 0, time.UTC)) }
	fault := func(node string, reason state.ID, hour int, tables ...string) Record {
		return Record{Node: node, Trigger: state.TriggerAuto, Cause: state.Cause{Reason: reason, Since: at(hour)}, Started: at(hour + 1), Ended: at(hour + 2),
			Outcome: Healed, Method: MethodRepair, Repaired: &RepairSummary{Tables: tables}}
	}
	clone := Record{Node: "db3", Trigger: state.TriggerManual, Started: at(1), Ended: at(2), Outcome: Healed, Method: "clone"}

	for name, c := range map[string]struct {
		history []Record
		current []state.Condition
		scanned []Drift
		want    []Drift
	}{
		"faults that say nothing about earlier rows": {
			history: []Record{fault("db3", state.Purged, 9), fault("db3", state.CrashDamaged, 6), fault("db2", state.RowMissing, 3)},
			current: []state.Condition{{ID: state.RowsUnverified, Since: at(12)}},
		},
		"replication is stopped": {
			current: []state.Condition{{ID: state.DuplicateKey, Since: at(5)}},
			want:    []Drift{{Until: at(5)}},
		},
		"a repair goes back to the last clone": {
			history: []Record{fault("db3", state.RowMissing, 5, "shop.t"), clone},
			want:    []Drift{{Since: at(2), Until: at(6), Tables: []string{"shop.t"}}},
		},
		"a scan's repair goes back to the previous scan": {
			history: []Record{fault("db3", state.RowsDiffer, 5, "shop.t"), clone},
			scanned: []Drift{{Since: at(4), Until: at(7), Tables: []string{"shop.t"}}},
			want:    []Drift{{Since: at(4), Until: at(7), Tables: []string{"shop.t"}}},
		},
		"periods merge only if they overlap": {
			scanned: []Drift{{at(8), at(9), []string{"c"}}, {at(1), at(3), []string{"b"}}, {at(2), at(4), []string{"a"}}},
			want:    []Drift{{at(1), at(4), []string{"a", "b"}}, {at(8), at(9), []string{"c"}}},
		},
	} {
		cluster := ConsensusState{History: c.history}
		got := DriftsOf("db3", cluster, state.State{Conditions: c.current}, c.scanned)
		if !slices.EqualFunc(got, c.want, Drift.Equal) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}

		// The scanner forgets a repaired difference long before the history does.
		cluster.Backups.Drifts = map[string][]Drift{"db3": got}
		if again := DriftsOf("db3", cluster, state.State{}, nil); !slices.EqualFunc(again, got, Drift.Equal) {
			t.Errorf("%s: once recorded, %v becomes %v", name, got, again)
		}
	}
}

func TestSeriesThatAClusterCanRestore(t *testing.T) {
	const old, upgraded = "10.11.18-MariaDB", "11.8.3-MariaDB-log"
	for _, c := range []struct {
		versions [3]string // of the primary and two replicas
		want     []int
	}{
		{[3]string{old, old, old}, []int{1011}},
		{[3]string{old, upgraded, old}, []int{1011, 1108}},
		{[3]string{old, upgraded, upgraded}, []int{1108}},
		{[3]string{upgraded, upgraded, old}, []int{1108}},
		{[3]string{old, "", ""}, []int{1011}},
		{[3]string{}, nil},
	} {
		cluster := ConsensusState{Members: []string{"db1", "db2", "db3"}, Primary: &state.PrimaryRecord{Node: "db1"}}
		view := state.View{Nodes: map[string]state.NodeView{}}
		for i, name := range cluster.Members {
			view.Nodes[name] = state.NodeView{Report: state.Report{Version: c.versions[i]}}
		}
		if got := BackupEvidenceOf(cluster, view).Series; !slices.Equal(got, c.want) {
			t.Errorf("%q: got %v, want %v", c.versions, got, c.want)
		}
	}
}
