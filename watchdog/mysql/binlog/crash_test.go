package binlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/mysql/rowlog"
)

// closeLog adds the event by which a server closes a log.
func closeLog(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	stop := make([]byte, 19)
	stop[rowlog.TypeOffset] = 3
	binary.LittleEndian.PutUint32(stop[rowlog.LengthOffset:], 19)
	binary.LittleEndian.PutUint32(stop[rowlog.EndPosOffset:], uint32(len(b)+19))
	if err := os.WriteFile(path, append(b, stop...), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestCrashCountsUntilASharedTransactionFollows uses server 2 as this server. Its transactions from 20 on are errant.
func TestCrashCountsUntilASharedTransactionFollows(t *testing.T) {
	own := func(gtid string) bool { return strings.HasPrefix(gtid, "0-2-2") }
	for name, c := range map[string]struct {
		logs    [][]string // a log that the server had open when it crashed begins with "!"
		crashed bool
	}{
		"never":                     {[][]string{{"2-10"}, {"2-11"}, {}}, false},
		"with its last transaction": {[][]string{{"2-10"}, {"!", "2-11"}, {}}, true},
		"and started once more":     {[][]string{{"2-10"}, {"!", "2-11"}, {}, {}}, true},
		"long ago":                  {[][]string{{"!", "2-10"}, {"2-11"}, {}}, false},
		"before its own":            {[][]string{{"!", "2-11"}, {"2-20", "2-21"}, {}}, true},
		"only with its own":         {[][]string{{"2-11"}, {"!", "2-20"}, {}}, true},
		"the present log is open":   {[][]string{{"2-11"}, {"!", "2-12"}}, false},
	} {
		dir := t.TempDir()
		l, index := Logs{Datadir: dir, Basename: "binlog", Index: "binlog.index"}, []string(nil)
		for i, log := range c.logs {
			name := fmt.Sprintf("binlog.%06d", i+1)
			index = append(index, name)
			if len(log) > 0 && log[0] == "!" {
				writeMariaDBLog(t, filepath.Join(dir, name), log[1:]...)
				continue
			}
			writeMariaDBLog(t, filepath.Join(dir, name), log...)
			closeLog(t, filepath.Join(dir, name))
		}
		if err := os.WriteFile(filepath.Join(dir, "binlog.index"), []byte(strings.Join(index, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		if again, err := l.RestartAfterCrash(t.Context(), own, nil); err != nil || again.IsZero() == c.crashed {
			t.Errorf("%s: %s, %v", name, again, err)
		}
	}
}

// TestCrashBeforeEncryptedLogIsUncertain lets the server report which logs it has closed. Whether a shared transaction
// followed the crash is unknown.
func TestCrashBeforeEncryptedLogIsUncertain(t *testing.T) {
	l := Logs{Datadir: t.TempDir(), Basename: "binlog", Index: "binlog.index"}
	names := []string{"binlog.000001", "binlog.000002", "binlog.000003"}
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(l.Datadir, name), append([]byte("\xfdbin"), make([]byte, 600)...), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(l.Datadir, l.Index), []byte(strings.Join(names, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	for open, want := range map[string]error{"": nil, names[1]: nil, names[0]: rowlog.ErrEncrypted} {
		again, err := l.RestartAfterCrash(t.Context(), func(string) bool { return false }, func(_ context.Context, log string) (bool, error) { return log != open, nil })
		if !errors.Is(err, want) || again.IsZero() != (open == "") {
			t.Errorf("with %q left open: %s, %v", open, again, err)
		}
	}
}
