package sidecar

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestScanMetricsOmitUnknownValues also checks that a node that is not scanned exports no scan metrics.
func TestScanMetricsOmitUnknownValues(t *testing.T) {
	m := newMetrics(prometheus.NewRegistry(), "test", "test")
	proven := state.StampOf(time.Unix(1e9, 0))
	waits := model.TableDiff{RowDiff: model.RowDiff{Missing: 2, Extra: 1}, Reason: "this replica alone has them"}
	repaired := model.TableDiff{RowDiff: model.RowDiff{Missing: 1, Changed: 5}}
	for _, c := range []struct {
		name string
		is   model.ScanStatus
		want map[string]float64
	}{
		{"equal", model.ScanStatus{VerifiedAt: proven, Skipped: make([]model.SkippedTable, 3)},
			map[string]float64{"proven_timestamp_seconds": 1e9, "overdue": 0, "rows_differ missing": 0, "rows_differ other": 0, "rows_differ surplus": 0, "tables_unrepaired": 0, "tables_left_out": 3}},
		{"rows differ", model.ScanStatus{VerifiedAt: proven, Overdue: true, Diffs: []model.TableDiff{waits, repaired}},
			map[string]float64{"overdue": 1, "rows_differ missing": 3, "rows_differ other": 5, "rows_differ surplus": 1, "tables_unrepaired": 1, "tables_left_out": 0}},
		{"became the primary", model.ScanStatus{DisabledReason: "this node is the primary", VerifiedAt: proven}, map[string]float64{}},
	} {
		m.scan.update(c.is)
		if got := gatherScanMetrics(t, m.registry); !maps.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// gatherScanMetrics returns the values of the scan metrics, by name and kind.
func gatherScanMetrics(t *testing.T, r *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]float64{}
	for _, f := range families {
		name, ours := strings.CutPrefix(f.GetName(), "resilver_scan_")
		for _, one := range f.GetMetric() {
			kind := ""
			for _, l := range one.GetLabel() {
				if l.GetName() == "kind" {
					kind = l.GetValue()
				}
			}
			if ours {
				out[strings.TrimSpace(fmt.Sprint(name, " ", kind))] = one.GetGauge().GetValue()
			}
		}
	}
	return out
}
