package mysql

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"resilver/watchdog/sys/safefile"
)

// MariaDB's information_schema lists only the tablespaces that the server has opened since it started. After a crash
// or a rebuild that may be almost none, because there is no buffer pool dump to load. The functions in this file
// cover the others. Call them before querying those lists, so that a tablespace that is opened in between is seen
// twice instead of not at all.
//
// The list of encrypted tablespaces is complete: with a key management plugin, MariaDB opens all of them at startup.

// maxLinkBytes limits the size of an .isl file, which holds one path.
const maxLinkBytes = 4096

// tablespaceFile is the .ibd file of a table or partition.
type tablespaceFile struct {
	path     string
	bytes    int64
	external bool // it is outside the datadir
}

// unopenedTablespaces returns the names of the InnoDB tablespaces that MariaDB has not opened, and therefore omits from
// INNODB_SYS_TABLESPACES. The names have the form schema/table, and are encoded as file names. On MySQL it returns
// none, because MySQL lists every tablespace.
func (ss *session) unopenedTablespaces(ctx context.Context) ([]string, error) {
	const what = "list unopened tablespaces"
	if ss.version.flavor != flavorMariaDB {
		return nil, nil
	}

	opened := map[int]bool{}
	err := ss.queryEach(ctx, slowTimeout, what, "SELECT SPACE AS id FROM information_schema.INNODB_SYS_TABLESPACES", func(r *row) {
		opened[r.int("id")] = true
	})
	if err != nil {
		return nil, err
	}

	var names []string
	err = ss.queryEach(ctx, slowTimeout, what, "SELECT SPACE AS id, NAME AS name FROM information_schema.INNODB_SYS_TABLES WHERE SPACE <> 0", func(r *row) {
		if !opened[r.int("id")] {
			names = append(names, r.text("name"))
		}
	})
	return names, err
}

// unopenedTablespaceFiles finds on disk the files of the InnoDB tablespaces that MariaDB has not opened and therefore
// does not list. Making the server open their tables instead would take half a minute for 20,000 tables and empty the
// table cache.
func (ss *session) unopenedTablespaceFiles(ctx context.Context) ([]tablespaceFile, error) {
	names, err := ss.unopenedTablespaces(ctx)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	settings, err := ss.queryRow(ctx, "read the datadir", "SELECT @@global.datadir AS dir")
	if err != nil {
		return nil, err
	}

	var files []tablespaceFile
	for _, name := range names {
		file, err := findTablespaceFile(filepath.Join(settings.text("dir"), name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // the tablespace was dropped meanwhile, discarded or lost
		}
		if err != nil {
			return nil, fmt.Errorf("find the tablespace of %s: %w", name, err)
		}
		files = append(files, file)
	}
	return files, settings.err()
}

// findTablespaceFile looks for base.ibd, or for the external file that base.isl names.
func findTablespaceFile(base string) (tablespaceFile, error) {
	file := tablespaceFile{path: base + ".ibd"}
	info, err := os.Stat(file.path)
	if errors.Is(err, fs.ErrNotExist) {
		link, readErr := safefile.ReadFile(base+".isl", maxLinkBytes)
		if readErr != nil {
			return file, readErr
		}
		file = tablespaceFile{path: strings.TrimSpace(string(link)), external: true}
		info, err = os.Stat(file.path)
	}
	if err != nil {
		return file, err
	}

	file.bytes = info.Size()
	return file, nil
}
