package sidecar

import (
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
)

// scanMetrics are of the comparison of this node's rows with the primary's. All are absent
// where there is none.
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

// update is told of each look.
func (m *scanMetrics) update(is model.ScanStatus) {
	if is.DisabledReason != "" {
		for _, v := range []*prometheus.GaugeVec{m.verifiedSince, m.overdue, m.differingRows, m.unrepairedTables, m.skippedTables} {
			v.Reset()
		}
		return
	}
	if is.VerifiedAt.IsZero() || len(is.Diffs) > 0 {
		m.verifiedSince.DeleteLabelValues()
	} else {
		m.verifiedSince.WithLabelValues().Set(float64(is.VerifiedAt.UnixMilli()) / 1000)
	}
	var all model.RowDiff
	unrepaired := 0
	for _, t := range is.Diffs {
		all.Missing, all.Changed, all.Extra = all.Missing+t.Missing, all.Changed+t.Changed, all.Extra+t.Extra
		if t.Reason != "" {
			unrepaired++
		}
	}
	m.overdue.WithLabelValues().Set(boolToFloat(is.Overdue))
	m.differingRows.WithLabelValues("missing").Set(float64(all.Missing))
	m.differingRows.WithLabelValues("other").Set(float64(all.Changed))
	m.differingRows.WithLabelValues("surplus").Set(float64(all.Extra))
	m.unrepairedTables.WithLabelValues().Set(float64(unrepaired))
	m.skippedTables.WithLabelValues().Set(float64(len(is.Skipped)))
}
