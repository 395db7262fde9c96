package binlog

import (
	"path/filepath"
	"testing"
)

func TestPurgedOrResetLogDoesNotContinue(t *testing.T) {
	dir := copyTestLogs(t, "mysql")
	logs := logsIn(dir, false)
	newest, err := logs.Newest()
	if err != nil || !logs.ContinuesFrom(newest) {
		t.Fatalf("%q: %v", newest, err)
	}
	for _, other := range []string{"", "binlog.000099@" + newest[len(newest)-8:], newest[:len(newest)-1] + "x"} {
		if logs.ContinuesFrom(other) {
			t.Errorf("%q goes on", other)
		}
	}
	write(t, filepath.Join(dir, newest[:len(newest)-9]), []byte("\xfebin\x00\x00\x00\x00"))
	if logs.ContinuesFrom(newest) {
		t.Error("one that was begun again goes on")
	}
}
