package admin

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestArchiveStatus(t *testing.T) {
	now := time.Date(2027, 1, 2, 12, 0, 0, 0, time.UTC)
	ago := func(d time.Duration) state.Stamp { return state.StampOf(now.Add(-d)) }
	for name, c := range map[string]struct {
		change   func(*model.Backups)
		summary  string
		notices  []string
		degraded bool
	}{
		"healthy": {
			change:  func(*model.Backups) {},
			summary: "restorable from 2027-01-01 12:00:00 to 2027-01-02 11:59:30 UTC (30s ago); not tested",
		},
		"a short outage of the store": {
			change:  func(b *model.Backups) { b.Archive.Problem, b.Archive.ProblemSince = "no store", ago(time.Minute) },
			notices: []string{"delayed"},
		},
		"the primary has stopped reporting": {
			change:  func(b *model.Backups) { b.Archive.Until = ago(time.Hour) },
			notices: []string{"STUCK"}, degraded: true,
		},
		"the primary has archiving turned off": {
			change:  func(b *model.Backups) { delete(b.Archivers, "db1") },
			notices: []string{"delayed"},
		},
		"a gap, and no backup since": {
			change: func(b *model.Backups) {
				b.Archive.From, b.Archive.Gap = state.Stamp{}, &model.ArchiveGap{Time: ago(48 * time.Hour)}
			},
			summary: "not restorable until it has a good backup", notices: []string{"GAP"}, degraded: true,
		},
		"no backup to replay from": {
			change:  func(b *model.Backups) { b.Archive.From = state.Stamp{} },
			summary: "not restorable", degraded: true,
		},
		"no good backup": {
			change:  func(b *model.Backups) { b.Newest.Faults = model.BackupFaults{{Kind: model.FaultDrift}} },
			notices: []string{"NO GOOD BACKUP"}, degraded: true,
		},
		"an overdue test": {
			change: func(b *model.Backups) {
				b.TestSchedules = map[string]model.TestSchedule{"db2": {Cron: "@weekly", Due: ago(25 * time.Hour)}}
			},
			notices: []string{"RESTORE TEST OVERDUE"}, degraded: true,
		},
		"a recent gap": {
			change:  func(b *model.Backups) { b.Archive.Gap = &model.ArchiveGap{Time: ago(time.Hour)} },
			notices: []string{"GAP"},
		},
		"an old gap": {
			change: func(b *model.Backups) { b.Archive.Gap = &model.ArchiveGap{Time: ago(48 * time.Hour)} },
		},
		"a test of an earlier window": {
			change: func(b *model.Backups) {
				b.Test = &model.RestoreTest{Outcome: model.Passed, TestedPeriod: model.TestedPeriod{Until: ago(25 * time.Hour)}}
			},
			summary: "not tested",
		},
		"a failed test": {
			change:  func(b *model.Backups) { b.Test = &model.RestoreTest{Outcome: model.Failed, Time: ago(time.Minute)} },
			summary: "the last restore test failed", notices: []string{"RESTORE TEST FAILED"}, degraded: true,
		},
	} {
		cluster := model.ConsensusState{Members: []string{"db1", "db2"}, Primary: &state.PrimaryRecord{Node: "db1"}, Backups: model.Backups{
			Newest:    &model.StoredBackup{ID: "b1"},
			Archivers: map[string]state.Stamp{"db1": ago(100 * time.Hour), "db2": ago(100 * time.Hour)},
			Archive:   &model.BinlogArchive{Timeline: 1, Interval: time.Minute, From: ago(24 * time.Hour), Until: ago(30 * time.Second)},
		}}
		c.change(&cluster.Backups)

		s, backups := NewArchiveStatus(cluster, now), NewBackupStatus(cluster, state.View{}, time.Minute, now)
		var titles []string
		for _, notice := range slices.Concat(s.Notices, backups.Notices) {
			titles = append(titles, notice.Title)
		}
		degraded := len((&Status{BinlogArchive: s, Backups: backups}).problems()) > len(new(Status).problems())
		if !strings.Contains(s.Summary, c.summary) || !slices.Equal(titles, c.notices) || degraded != c.degraded {
			t.Errorf("%s: degraded %t, %+v", name, degraded, s)
		}

		cluster.Members = []string{"db9"}
		if s := NewArchiveStatus(cluster, now); s != nil {
			t.Errorf("%s: only former members archive, but the status is %+v", name, s)
		}
	}
}
