package rebuild

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/preflight"
)

// TestBinlogIndexIsRewrittenForMovedLogs covers a clone that has its binary logs in the datadir. Its index lists them
// by relative paths, which are wrong once the logs have moved.
func TestBinlogIndexIsRewrittenForMovedLogs(t *testing.T) {
	flat, err := datadir.RefOf(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	index := filepath.Join(flat.Path, "binlog.index")
	if err := os.WriteFile(index, []byte("./binlog.000001\n./binlog.000002\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := rewriteBinlogIndex(flat, "binlog.index", "/logs"); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(index); err != nil || string(got) != "/logs/binlog.000001\n/logs/binlog.000002\n" {
		t.Errorf("%q, %v", got, err)
	}
	if err := rewriteBinlogIndex(flat, "none.index", "/logs"); err != nil {
		t.Error(err)
	}
}

// TestStartupFailureIsExplainedFromTheErrorLog checks that the error quotes the last log line of a server that died,
// even a warning. For a server that was still starting, it quotes the logged errors or names the setting that extends
// the deadline.
func TestStartupFailureIsExplainedFromTheErrorLog(t *testing.T) {
	const begin, warning = "2026-01-02 03:05:05 0 [Note] Starting MariaDB 10.11.18 source revision as process 11\n", "[Warning] of no concern"
	late := fmt.Errorf("the new server does not answer: %w 30s", errTimedOut)
	for name, c := range map[string]struct {
		err       error
		log       string
		want, not string
	}{
		"died":                             {errors.New("it died"), warning, warning, "deadlines"},
		"timed out":                        {late, warning, "`rebuild.deadlines: {start: …}`", warning},
		"timed out after logging an error": {late, "2026-01-02 03:05:06 0 [ERROR] no room\n" + warning, "mysqld logged: no room", warning},
	} {
		log := filepath.Join(t.TempDir(), "mysqld.err")
		if err := os.WriteFile(log, []byte(begin+c.log+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{}}}, log: slog.New(slog.DiscardHandler), processCtx: t.Context()}
		r.journal.Paths = map[string]string{"log_error": log}
		if got := r.withStartupErrors(c.err, time.Now()).Error(); !strings.Contains(got, c.want) || strings.Contains(got, c.not) {
			t.Errorf("%s: %s", name, got)
		}
	}
}
