package sidecar

import (
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
)

// scanMetrics describe the comparison of this node's rows with the primary's. They are all absent while the scan is
// disabled.
type scanMetrics struct {
	verifiedSince    *prometheus.GaugeVec
	overdue          *prometheus.GaugeVec
	differingRows    *prometheus.GaugeVec
	unrepairedTables *prometheus.GaugeVec
	skippedTables    *prometheus.GaugeVec
}

func newScanMetrics(gauge func(name, help string, names ...string) *prometheus.GaugeVec) scanMetrics {
	return scanMetrics{
		verifiedSince:    gauge("resilver_scan_proven_timestamp_seconds", "Time since which every table of this replica has been verified against the primary by checksum; absent if any is unverified."),
		overdue:          gauge("resilver_scan_overdue", "1 if a table has not been compared with the primary for longer than scan.every."),
		differingRows:    gauge("resilver_scan_rows_differ", "Rows known to differ from the primary, by kind of difference.", "kind"),
		unrepairedTables: gauge("resilver_scan_tables_unrepaired", "Tables with rows that differ from the primary and are not repaired automatically."),
		skippedTables:    gauge("resilver_scan_tables_left_out", "Tables that the scan skips."),
	}
}

// update exports the status of the scan that compares this node's rows with the primary's. If the scan is disabled, it
// removes those metrics.
func (m *scanMetrics) update(status model.ScanStatus) {
	if status.DisabledReason != "" {
		gauges := []*prometheus.GaugeVec{m.verifiedSince, m.overdue, m.differingRows, m.unrepairedTables, m.skippedTables}
		for _, gauge := range gauges {
			gauge.Reset()
		}
		return
	}

	if status.VerifiedAt.IsZero() || len(status.Diffs) > 0 {
		m.verifiedSince.DeleteLabelValues()
	} else {
		m.verifiedSince.WithLabelValues().Set(float64(status.VerifiedAt.UnixMilli()) / 1000)
	}

	var total model.RowDiff
	unrepaired := 0
	for _, table := range status.Diffs {
		total.Missing += table.Missing
		total.Changed += table.Changed
		total.Extra += table.Extra
		if table.Reason != "" {
			unrepaired++
		}
	}

	m.overdue.WithLabelValues().Set(boolToFloat(status.Overdue))
	m.differingRows.WithLabelValues("missing").Set(float64(total.Missing))
	m.differingRows.WithLabelValues("other").Set(float64(total.Changed))
	m.differingRows.WithLabelValues("surplus").Set(float64(total.Extra))
	m.unrepairedTables.WithLabelValues().Set(float64(unrepaired))
	m.skippedTables.WithLabelValues().Set(float64(len(status.Skipped)))
}
