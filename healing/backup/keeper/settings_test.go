package keeper

import (
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

func TestBackupSettingsAreCompared(t *testing.T) {
	dir := config.Backup{Store: "/mnt/b", Schedule: "0 2 * * *", Keep: 7 * 24 * time.Hour}
	full := dir
	full.Store, full.ArchiveBinlogs, full.Age.Recipients = "s3://backups/orders", true, []string{"age1a", "age1b"}
	manual := config.Backup{Store: dir.Store, Keep: dir.Keep}

	for name, c := range map[string]struct {
		others  config.Backup
		db3     func(*config.Backup)
		want    string
		harmful bool
	}{
		"other spellings": {full, func(b *config.Backup) {
			b.Store, b.Schedule, b.Age.Recipients = b.Store+"/", " 0  2 * * *", []string{"age1b", "age1a"}
		}, "", false},
		"local keys": {full, func(b *config.Backup) {
			b.Age.IdentityFile, b.S3.AccessKeyID, b.Dirs = "/etc/resilver/backup.key", "AKIA2", []string{"/srv"}
		}, "", false},
		"a directory on each node": {dir, func(b *config.Backup) { b.Store = "/srv/db3" }, "backup.store differs (one value on db1, db2; another on db3)", false},
		"manual backups":           {manual, func(b *config.Backup) { b.Store = "" }, "backup.store", false},
		"another time":             {dir, func(b *config.Backup) { b.Schedule = "0 3 * * *" }, "backup.schedule", false},
		"a node without the keys":  {full, func(b *config.Backup) { *b = config.Default().Backup }, "backup.store differs (set on db1, db2; not set on db3)", true},
		"another bucket":           {full, func(b *config.Backup) { b.Store = "s3://other" }, "backup.store", true},
		"another server":           {full, func(b *config.Backup) { b.S3.Endpoint = "https://127.0.0.1" }, "backup.s3.endpoint", true},
		"no schedule":              {dir, func(b *config.Backup) { b.Schedule = "" }, "backup.schedule", true},
		"a shorter window":         {dir, func(b *config.Backup) { b.Keep = 36 * time.Hour }, "backup.keep differs (7d on db1, db2; 36h on db3)", true},
		"more weeks":               {dir, func(b *config.Backup) { b.KeepWeekly = 4 }, "backup.keep_weekly differs (0 on db1, db2; 4 on db3)", false},
		"more months":              {dir, func(b *config.Backup) { b.KeepMonthly = 6 }, "backup.keep_monthly differs (0 on db1, db2; 6 on db3)", false},
		"no recipients":            {full, func(b *config.Backup) { b.Age.Recipients = nil }, "backup.age.recipients", true},
		"fewer recipients":         {full, func(b *config.Backup) { b.Age.Recipients = []string{"age1a"} }, "backup.age.recipients", true},
		"no archive":               {full, func(b *config.Backup) { b.ArchiveBinlogs = false }, "backup.archive_binlogs differs (true on db1, db2; false on db3)", true},
	} {
		db3 := c.others
		c.db3(&db3)
		view := state.View{Nodes: map[string]state.NodeView{"db4": {HasReport: true}}} // of an older release
		for node, cfg := range map[string]config.Backup{"db1": c.others, "db2": c.others, "db3": db3} {
			view.Nodes[node] = state.NodeView{Report: state.Report{Backup: SettingsOf(cfg)}}
		}

		found := admin.BackupDifferencesOf("orders", config.Origin{}, view)
		if c.want == "" && len(found) > 0 || c.want != "" && (len(found) != 1 || !strings.HasPrefix(found[0].Text, c.want)) {
			t.Errorf("%s: %+v", name, found)
		}
		verdict := admin.VerdictOf(admin.Status{Quorum: true, Writes: &state.Writes{Node: "db1"}, BackupDifferences: found})
		if (verdict.State == admin.ClusterDegraded) != c.harmful {
			t.Errorf("%s: %s", name, verdict.Summary)
		}
	}
}
