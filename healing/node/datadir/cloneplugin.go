package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"resilver/watchdog/sys/asuser"
)

// FirstStartMarker is the file that MySQL's clone plugin leaves in a finished clone. The first mysqld that starts there
// removes it.
const FirstStartMarker = "#clone/#status_fix"

// AwaitsFirstStart reports whether dir is a clone by MySQL's clone plugin on which no mysqld has started yet.
func AwaitsFirstStart(dir string) (awaits bool, err error) {
	defer wrapError(&err, "check whether the clone needs recovery")

	marker := filepath.Join(dir, FirstStartMarker)
	err = asuser.With(filepath.Dir(marker), func(status *asuser.Dir) error {
		_, err := status.Stat(filepath.Base(marker))
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// RemoveEmptySchemaDirs removes the empty schema directories that MySQL's clone plugin has left in a clone. Call it
// before mysqld first starts there.
//
// If the donor drops a schema during CLONE, the plugin deletes its files but keeps its directory. A later CREATE DATABASE
// of that name then stops replication with error 3678. The first start creates the directories of all schemas that exist.
func RemoveEmptySchemaDirs(clone Ref) (err error) {
	defer wrapError(&err, "remove the clone's empty schema directories")

	return clone.With(func(dir *asuser.Dir) error {
		names, err := dir.Names()
		if err != nil {
			return err
		}

		for _, name := range names {
			info, err := dir.Stat(name)
			if err != nil {
				return err
			}
			belongsToServer := name == "mysql" || strings.HasPrefix(name, "#")
			if !info.IsDir() || belongsToServer {
				continue
			}
			if err := dir.RemoveEmpty(name); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
		return nil
	})
}
