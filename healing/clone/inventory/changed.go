package inventory

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"resilver/watchdog/sys/safefile"
)

const (
	// ctimeSlack allows for file systems whose timestamps are coarser than the clock.
	ctimeSlack = time.Second
	// maxEmptyTableBytes is the largest size of a file that holds no rows. Aria's has one block.
	maxEmptyTableBytes = 32 << 10
	// creationLSNOffset is the position of create_rename_lsn in an Aria index file.
	creationLSNOffset = 28
)

// rowsExt maps the engines whose TRUNCATE TABLE is not logged to the extension of the file with the rows.
var rowsExt = map[string]string{"Aria": ".MAD", "MyISAM": ".MYD", "CSV": ".CSV"}

// copiedLast lists the tables that the tool copies only when commits are blocked. Copying one earlier would fail that.
var copiedLast = []string{"mysql/general_log", "mysql/slow_log", "mysql/table_stats", "mysql/column_stats", "mysql/index_stats"}

// ariaLSN is a position in the Aria log.
type ariaLSN [7]byte

// tablesInLog returns the paths of the tables that a ddl.log names. Each line has these fields, separated by tabs:
// time, statement, and then once or twice engine, partitioned, schema, table, id. Its names are encoded.
func tablesInLog(log string) map[string]bool {
	paths := map[string]bool{}
	for line := range strings.Lines(log) {
		fields := strings.Split(line, "\t")
		for _, schema := range []int{4, 9} {
			if schema+1 < len(fields) {
				paths[fields[schema]+"/"+fields[schema+1]] = true
			}
		}
	}
	return paths
}

// changedTables returns the tables that DDL has touched during the backup.
func (b *Backup) changedTables(inv *Inventory, logged map[string]bool) ([]table, error) {
	var changed []table
	for _, t := range inv.tables() {
		isChanged := logged[t.path()]
		if !isChanged && t.engine != "" {
			var err error
			if isChanged, err = b.hasUnloggedChange(t); err != nil {
				return nil, err
			}
		}
		if isChanged && !slices.Contains(copiedLast, t.path()) {
			changed = append(changed, t)
		}
	}
	return changed, nil
}

// hasUnloggedChange reports whether a table's files show DDL that may be absent from ddl.log. Most DDL writes a new
// definition. TRUNCATE TABLE does not, and is logged only for InnoDB and for partitioned tables.
func (b *Backup) hasUnloggedChange(t table) (bool, error) {
	definition, err := os.Stat(b.pathOf(t, definitionExt))
	switch {
	case err != nil:
		return false, err
	case b.isRecent(definition):
		return true, nil
	case t.partitioned || rowsExt[t.engine] == "":
		return false, nil
	}

	if t.engine == "Aria" {
		if lsn, err := b.creationLSN(t); err == nil && lsn != (ariaLSN{}) {
			return lsn != b.ariaLSNs[t.path()], nil
		}
	}

	// The tool copies a table that is not transactional only once writes to it are blocked. If it was truncated after
	// that, it is still empty. A table that lacks the file is damaged, and is copied as it is.
	rows, err := os.Stat(b.pathOf(t, rowsExt[t.engine]))
	return err == nil && b.isRecent(rows) && rows.Size() <= maxEmptyTableBytes, nil
}

// creationLSN returns the position at which a transactional Aria table's files were created or rebuilt. It is zero for
// other Aria tables.
func (b *Backup) creationLSN(t table) (lsn ariaLSN, err error) {
	index, err := safefile.OpenFollowingLinks(b.pathOf(t, ".MAI"))
	if err != nil {
		return lsn, err
	}
	defer func() { _ = index.Close() }()

	_, err = index.ReadAt(lsn[:], creationLSNOffset)
	return lsn, err
}

func (b *Backup) pathOf(t table, ext string) string { return filepath.Join(b.Datadir, t.path()+ext) }

// isRecent reports whether a file was changed during the backup.
func (b *Backup) isRecent(file os.FileInfo) bool { return changedSince(file, b.started) }

func changedSince(file os.FileInfo, since time.Time) bool {
	return time.Unix(file.Sys().(*syscall.Stat_t).Ctim.Unix()).After(since.Add(-ctimeSlack))
}
