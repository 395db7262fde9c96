package mysqld

import "testing"

func TestUnsafeSettingNamesCauseOfPossibleLoss(t *testing.T) {
	run := func(data, boot string, binlog, tables int) checkedRun {
		return checkedRun{DataID: data, BootID: boot, Durability: Durability{SyncBinlog: binlog, FlushLogAtTrxCommit: tables}}
	}
	for name, c := range map[string]struct {
		previous, next checkedRun
		want           string
	}{
		"durable, power cut":                {run("a", "1", 1, 1), run("a", "2", 1, 1), ""},
		"unsynced, mysqld killed":           {run("a", "1", 0, 2), run("a", "1", 0, 2), ""},
		"unsynced log, power cut":           {run("a", "1", 0, 1), run("a", "2", 0, 1), "sync_binlog=0"},
		"unsynced redo log, power cut":      {run("a", "1", 1, 2), run("a", "2", 1, 2), "innodb_flush_log_at_trx_commit=2"},
		"unwritten redo log, mysqld killed": {run("a", "1", 1, 0), run("a", "1", 1, 0), "innodb_flush_log_at_trx_commit=0"},
		"unsafe until the restart":          {run("a", "1", 1, 0), run("a", "1", 1, 1), "innodb_flush_log_at_trx_commit=0"},
		"rebuilt":                           {run("a", "1", 0, 0), run("b", "1", 0, 0), ""},
		"never seen before":                 {checkedRun{}, run("a", "1", 0, 0), ""},
	} {
		if got := unsafeSetting(c.previous, c.next, true); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
