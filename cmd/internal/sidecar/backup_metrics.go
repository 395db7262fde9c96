package sidecar

import (
	"github.com/prometheus/client_golang/prometheus"

	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// backupMetrics describe the backups in backup.store. They come from Raft, so all nodes export the same values.
type backupMetrics struct {
	newest, due, overdue, failing, incomplete, noneGood, tested, testFailing, testOverdue *prometheus.GaugeVec
}

func newBackupMetrics(gauge func(name, help string, labels ...string) *prometheus.GaugeVec) backupMetrics {
	return backupMetrics{
		newest:      gauge("resilver_backup_timestamp_seconds", "When the newest good backup in backup.store was taken; absent if there is none."),
		due:         gauge("resilver_backup_due_timestamp_seconds", "The first scheduled time that has no backup yet; absent without backup.schedule."),
		overdue:     gauge("resilver_backup_overdue", "1 if a scheduled backup is more than an hour late, 0 if not; absent without backup.schedule."),
		failing:     gauge("resilver_backup_failing", "1 if a backup into backup.store has failed since the last success, 0 if not; absent without backups or a schedule."),
		incomplete:  gauge("resilver_backup_incomplete", "1 for each of up to five tables whose rows the newest backup lacks; absent if it is complete.", "table"),
		noneGood:    gauge("resilver_backup_none_good", "1 if every backup in backup.store is gone or has a fault, 0 if not; absent without backups or a schedule."),
		tested:      gauge("resilver_restore_test_timestamp_seconds", "When the last restore test ended; absent before the first."),
		testFailing: gauge("resilver_restore_test_failing", "1 if the last restore test failed, 0 if it passed; absent before the first."),
		testOverdue: gauge("resilver_restore_test_overdue", "1 if a scheduled restore test is more than a day late, 0 if not; absent without backups or a schedule."),
	}
}

// update exports s, which may be nil.
func (m backupMetrics) update(s *admin.BackupStatus) {
	scheduled := s != nil && !s.Due.IsZero()
	exportIf(m.newest, s != nil && s.Newest.IsGood(), func() float64 { return float64(s.Newest.Taken.Unix()) })
	exportIf(m.due, scheduled, func() float64 { return float64(s.Due.Unix()) })
	exportIf(m.overdue, scheduled, func() float64 { return boolToFloat(s.Overdue) })
	exportIf(m.failing, s != nil, func() float64 { return boolToFloat(s.IsFailing()) })
	exportIf(m.noneGood, s != nil, func() float64 { return boolToFloat(s.NoneGood) })

	tested := s != nil && s.Test != nil
	exportIf(m.tested, tested, func() float64 { return float64(s.Test.Time.Unix()) })
	exportIf(m.testFailing, tested, func() float64 { return boolToFloat(s.TestFailed()) })
	exportIf(m.testOverdue, s != nil, func() float64 { return boolToFloat(s.TestOverdue) })

	m.incomplete.Reset()
	if !s.IsIncomplete() {
		return
	}
	tables := s.Newest.Incomplete.Names()
	for _, table := range tables {
		m.incomplete.WithLabelValues(quote.Identifier(table.Schema) + "." + quote.Identifier(table.Table)).Set(1)
	}
	if len(tables) == 0 { // the backup was found in the store, and its names are encrypted
		m.incomplete.WithLabelValues("NAME").Set(1)
	}
}

// archiveMetrics describe the binary log archive. All are absent without backup.archive_binlogs.
type archiveMetrics struct {
	from, until, stuck, gap *prometheus.GaugeVec
}

func newArchiveMetrics(gauge func(name, help string, labels ...string) *prometheus.GaugeVec) archiveMetrics {
	return archiveMetrics{
		from:  gauge("resilver_binlog_archive_start_timestamp_seconds", "The start of the current timeline's restorable window; absent while it has none."),
		until: gauge("resilver_binlog_archive_end_timestamp_seconds", "The end of the binary log archive; absent if nothing is archived."),
		stuck: gauge("resilver_binlog_archive_stuck", "1 if the binary log archive has not worked for ten minutes, 0 if not; absent without backup.archive_binlogs."),
		gap:   gauge("resilver_binlog_archive_gap", "1 for a day after a gap in the binary log archive, and until it is restorable again, 0 otherwise; absent without backup.archive_binlogs."),
	}
}

// update exports s, which may be nil.
func (m archiveMetrics) update(s *admin.ArchiveStatus) {
	exportIf(m.from, s != nil && !s.From.IsZero(), func() float64 { return float64(s.From.Unix()) })
	exportIf(m.until, s != nil && !s.Until.IsZero(), func() float64 { return float64(s.Until.Unix()) })
	exportIf(m.stuck, s != nil, func() float64 { return boolToFloat(s.Stuck) })
	exportIf(m.gap, s != nil, func() float64 { return boolToFloat(s.Gap != nil) })
}

// exportIf sets a gauge without labels if its value is known, and removes it otherwise.
func exportIf(gauge *prometheus.GaugeVec, known bool, value func() float64) {
	if known {
		gauge.WithLabelValues().Set(value())
	} else {
		gauge.DeleteLabelValues()
	}
}
