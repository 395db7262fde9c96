package statedir

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestSaveDoesNotUseTheTemporaryDirectory(t *testing.T) {
	dir, temporary := t.TempDir(), t.TempDir()
	t.Setenv("TMPDIR", temporary)
	longAgo := time.Unix(1e9, 0)
	if err := os.Chtimes(temporary, longAgo, longAgo); err != nil {
		t.Fatal(err)
	}

	if err := Save(filepath.Join(dir, "role.json"), []byte("{}")); err != nil {
		t.Fatal(err)
	}

	if info, err := os.Stat(temporary); err != nil || !info.ModTime().Equal(longAgo) {
		t.Errorf("TMPDIR has changed: %v, %v", info, err)
	}
}
