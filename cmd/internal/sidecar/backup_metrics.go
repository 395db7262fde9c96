package sidecar

import (
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/admin"
)

// backupMetrics describe the backups in backup.store. They come from Raft, so all nodes export the same values.
type backupMetrics struct {
	newest, due, overdue, failing *prometheus.GaugeVec
}

func newBackupMetrics(gauge func(name, help string, labels ...string) *prometheus.GaugeVec) backupMetrics {
	return backupMetrics{
		newest:  gauge("resilver_backup_timestamp_seconds", "When the newest backup in backup.store was taken; absent if there is none."),
		due:     gauge("resilver_backup_due_timestamp_seconds", "The first scheduled time that has no backup yet; absent without backup.schedule."),
		overdue: gauge("resilver_backup_overdue", "1 if a scheduled backup is more than an hour late, 0 if not; absent without backup.schedule."),
		failing: gauge("resilver_backup_failing", "1 if a backup into backup.store has failed since the last success, 0 if not; absent without backups or a schedule."),
	}
}

// update exports s, which may be nil.
func (m backupMetrics) update(s *admin.BackupStatus) {
	export := func(gauge *prometheus.GaugeVec, known bool, value func() float64) {
		if known {
			gauge.WithLabelValues().Set(value())
		} else {
			gauge.DeleteLabelValues()
		}
	}

	scheduled := s != nil && !s.Due.IsZero()
	export(m.newest, s != nil && s.Newest != nil, func() float64 { return float64(s.Newest.Taken.Unix()) })
	export(m.due, scheduled, func() float64 { return float64(s.Due.Unix()) })
	export(m.overdue, scheduled, func() float64 { return boolToFloat(s.Overdue) })
	export(m.failing, s != nil, func() float64 { return boolToFloat(s.IsFailing()) })
}
