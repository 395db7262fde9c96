package doctor

import (
	"maps"
	"strings"
	"testing"
)

func TestBinlogsThatNeverExpire(t *testing.T) {
	type variables = map[string]string
	const seconds = "binlog_expire_logs_seconds"

	for name, c := range map[string]struct {
		has variables
		fix string // empty: no warning
	}{
		"MariaDB's default": {variables{seconds: "0", "expire_logs_days": "0.000000"}, seconds + "=2592000 (30 days) on db1"},
		"purging is off":    {variables{seconds: "2592000", binlogAutoPurge: "OFF"}, binlogAutoPurge + "=ON"},
		"MySQL's default":   {has: variables{seconds: "2592000", binlogAutoPurge: "ON"}},
		"days":              {has: variables{seconds: "0", "expire_logs_days": "10"}},
		"size":              {has: variables{seconds: "0", "max_binlog_total_size": "1073741824"}},
		"no binary log":     {has: variables{seconds: "0", "log_bin": "OFF"}},
		"older sidecar":     {},
	} {
		all := variables{"log_bin": "ON"}
		maps.Copy(all, c.has)

		var f Findings
		f.checkBinlogExpiry(map[string]variables{"db1": all})
		if warns := len(f) > 0; warns != (c.fix != "") || warns && !strings.Contains(f[0].Hint, c.fix) || !f.OK() {
			t.Errorf("%s: got %+v, want %q", name, f, c.fix)
		}
	}
}
