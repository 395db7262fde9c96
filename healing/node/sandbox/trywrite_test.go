package sandbox

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestTryWriteDetectsDeniedAccess checks for both engines that TryWrite succeeds and leaves nothing behind if mysqld
// may write, and returns a DeniedError if it may not.
func TestTryWriteDetectsDeniedAccess(t *testing.T) {
	mine := findMysqld(t)
	maria, base := findMariaDB(t)
	for flavor, bin := range map[string]string{"mysql": mine, "mariadb": filepath.Join(maria, "mariadbd")} {
		o := newArea(t, "data.resilver")
		o.CommandLine.Prefix = []string{bin}
		if flavor == "mariadb" {
			o.Paths = mariaPaths()
			o.Paths["basedir"], o.Paths["plugin_dir"], o.Paths["character_sets_dir"] = base, "", ""
		}
		if err := TryWrite(t.Context(), o); err != nil {
			t.Errorf("%s: %v", flavor, err)
		}
		if left, err := os.ReadDir(o.StagingArea + "/" + workDirName); err != nil || len(left) != 0 {
			t.Errorf("%s leaves %v, %v", flavor, left, err)
		}
		if os.Geteuid() != 0 {
			continue
		}
		// Running as a user who does not own the staging area imitates a profile that denies access.
		o.CommandLine.Prefix = []string{"/usr/bin/setpriv", "--reuid=65534", "--clear-groups", bin}
		o.CommandLine.UID, o.CommandLine.GID = 0, 0
		if err := os.Chown(o.StagingArea, 0, 0); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(o.StagingArea + "/" + workDirName); err != nil {
			t.Fatal(err)
		}
		var denied *DeniedError
		if err := TryWrite(t.Context(), o); !errors.As(err, &denied) || !strings.Contains(err.Error(), o.StagingArea+"/** rwk,") || !strings.Contains(err.Error(), "denied") {
			t.Errorf("%s, denied: %v", flavor, err)
		}
	}
}

// TestTryWriteDoesNotMistakeOtherFailuresForDenial checks that an unrelated exit is no error, and that a missing binary
// is an error but not a DeniedError.
func TestTryWriteDoesNotMistakeOtherFailuresForDenial(t *testing.T) {
	o := newArea(t, "data.resilver")
	o.CommandLine.Prefix = []string{"/bin/false"}
	if err := TryWrite(t.Context(), o); err != nil {
		t.Errorf("it ended by itself: %v", err)
	}
	o.CommandLine.Prefix = []string{"/no/such/program"}
	var denied *DeniedError
	if err := TryWrite(t.Context(), o); err == nil || errors.As(err, &denied) {
		t.Errorf("it was not started: %v", err)
	}
}
