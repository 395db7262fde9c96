package binlog

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCrashedSince(t *testing.T) {
	for name, c := range map[string]struct {
		logs    string // one letter a log: c is closed, o is open
		since   int    // the log that was the newest, from 1; 0: it is gone
		crashed bool
	}{
		"the same run":             {"co", 2, false},
		"a clean restart":          {"cco", 2, false},
		"a crash":                  {"coo", 2, true},
		"a crash, then a restart":  {"occo", 1, true},
		"an earlier crash":         {"occo", 2, false},
		"purged since, and closed": {"cco", 0, false},
		"purged since, a crash":    {"coo", 0, true},
	} {
		logs := Logs{Datadir: t.TempDir(), Basename: "binlog", Index: "binlog.index"}
		var index []string
		newest := "binlog.000000@00000000"
		for i, kind := range c.logs {
			path := filepath.Join(logs.Datadir, fmt.Sprintf("binlog.%06d", i+1))
			index = append(index, filepath.Base(path))
			writeMariaDBLog(t, path)
			if kind == 'c' {
				closeLog(t, path)
			}
			if i+1 == c.since {
				newest, _ = logID(path)
			}
		}
		if err := os.WriteFile(filepath.Join(logs.Datadir, logs.Index), []byte(strings.Join(index, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}

		if crashed, err := logs.CrashedSince(t.Context(), newest, nil); err != nil || crashed != c.crashed {
			t.Errorf("%s: %t, %v", name, crashed, err)
		}
	}
}
