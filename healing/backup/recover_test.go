package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/config"
)

// TestRecoverUpload checks that a crash before the manifest leaves nothing, and one after it leaves the backup.
func TestRecoverUpload(t *testing.T) {
	for _, complete := range []bool{false, true} {
		root, data := t.TempDir(), t.TempDir()
		repo, err := Open(config.Backup{Store: root})
		if err == nil {
			err = os.WriteFile(filepath.Join(data, "ibdata1"), []byte("data"), 0o600)
		}
		if err == nil && complete {
			_, err = repo.Save(t.Context(), data, Manifest{ID: "b1"}, nil)
		} else if err == nil {
			err = repo.store.Create(t.Context(), "b1/"+archiveName, strings.NewReader("data"), 4)
		}
		if err == nil {
			_, err = repo.createMarker(t.Context(), "b1", uploadPrefix, marker{}, time.Hour)
		}
		if err != nil {
			t.Fatal(err)
		}

		saved, err := repo.RecoverUpload(t.Context(), "b1")
		left, _ := filepath.Glob(root + "/*/*")
		if want := map[bool]int{true: 2}[complete]; err != nil || (saved != nil) != complete || len(left) != want {
			t.Errorf("complete: %t; got %v, %v, and these files: %v", complete, saved, err, left)
		}
	}
}
