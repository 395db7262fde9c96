package layout

import (
	"errors"
	"testing"

	"resilver/healing/node/datadir"
)

// TestMariaDBMustIgnoreStagingAreaInDatadir: mariadb-upgrade fails at a directory in the
// datadir that is none of the server's, so that it must be told. MySQL cannot
// be, and need not.
func TestMariaDBMustIgnoreStagingAreaInDatadir(t *testing.T) {
	p, _ := setUpDatadir(t)
	inside := datadir.StagingAreaInside(p.Live)
	for names, fits := range map[string]bool{"": false, "lost+found": false, ".resilver": true, "lost+found,.resilver": true, "x.resilver": false} {
		paths := map[string]string{"aria_log_dir_path": "./", "ignore_db_dirs": names}
		_, err := ExternalDirs(inside, paths, "")
		var place *datadir.LayoutError
		if fits != (err == nil) || !fits && !errors.As(err, &place) {
			t.Errorf("ignore_db_dirs=%s: %v", names, err)
		}
		if _, err := ExternalDirs(p, paths, ""); err != nil {
			t.Errorf("where nothing is put into the datadir: %v", err)
		}
	}
	if _, err := ExternalDirs(inside, map[string]string{}, ""); err != nil {
		t.Errorf("on MySQL: %v", err)
	}
}
