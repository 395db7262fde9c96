package datadir

import (
	"errors"
	"io/fs"
	"strings"

	"resilver/watchdog/sys/asuser"
)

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
