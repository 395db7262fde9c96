package mysql

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestPIDFileTellsRunsWithTheSamePIDApart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mysqld.pid")
	if id := runIDOfPIDFile(path); id != "" {
		t.Errorf("without a file: %q", id)
	}

	if err := os.WriteFile(path, []byte("1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	first := runIDOfPIDFile(path)
	if again := runIDOfPIDFile(path); first == "" || again != first {
		t.Errorf("one run is %q, and then %q", first, again)
	}

	if err := os.Chtimes(path, time.Time{}, time.Now().Add(-time.Second)); err != nil {
		t.Fatal(err)
	}
	if runIDOfPIDFile(path) == first {
		t.Error("a file that was written at another moment names the same run")
	}
}
