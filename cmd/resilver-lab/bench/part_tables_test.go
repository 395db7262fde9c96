package bench

import (
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

func TestSlowerScanOrSwitchoverMissesTablesGoals(t *testing.T) {
	o := &Options{Engine: lab.MariaDB, Tables: 10_000}
	atLimit := map[string]float64{
		tablesScan.atSize(1000).Name: 1, tablesScan.atSize(10_000).Name: 12,
		tablesChecksum.atSize(1000).Name: 2, tablesChecksum.atSize(10_000).Name: 24,
		tablesSwitch.atSize(1000).Name: 1, tablesSwitch.atSize(10_000).Name: 1.5,
	}
	for slower, wantMissed := range map[string]int{"": 0, tablesScan.atSize(10_000).Name: 2, tablesScan.atSize(1000).Name: 1, tablesSwitch.atSize(10_000).Name: 1} {
		fs := tablesFigures(o)
		for name, value := range atLimit {
			if name == slower {
				value *= 1.1
			}
			fs.add(name, value)
		}

		missed := 0
		for _, v := range evaluateGoals(tablesGoals(o), o.Engine, fs) {
			if !v.Met {
				missed++
			}
		}
		if missed != wantMissed {
			t.Errorf("with %q 10%% slower, %d goals are missed, want %d", slower, missed, wantMissed)
		}
	}
}
