package rebuild

import (
	"context"
	"os/user"
	"slices"
	"strconv"

	"resilver/config"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// omittedRows lists the tables whose rows a backup lacks.
type omittedRows struct {
	incomplete *model.EngineTables // their rows would have survived a restart
	memory     *model.EngineTables
}

// findOmittedRows records which rows the clone of a backup lacks. It asks the clone itself, which runs as db, because a
// table may have been created or converted since the safety checks.
func (r *Rebuild) findOmittedRows(ctx context.Context, db *mysql.Server) error {
	tables, err := db.UnclonableTables(ctx)
	if err != nil || len(tables) == 0 {
		return err
	}

	toolSeesTables := false
	if r.journal.Record.Method == config.MethodXtrabackup {
		// The tool logs in as mysqld's system user, and the clone has the donor's accounts.
		if account, err := user.LookupId(strconv.FormatUint(uint64(r.journal.DatadirInfo.UID), 10)); err == nil {
			if toolSeesTables, err = db.SeesAllTables(ctx, account.Username); err != nil {
				return err
			}
		}
	}

	omitted := classifyOmitted(tables, toolSeesTables)
	return r.updateJournal(func(j *journal.Journal) {
		r.omitted = omitted
		if j.Record.Store != nil {
			j.Record.Store = new(*j.Record.Store)
			j.Record.Store.Incomplete = omitted.incomplete.Abbreviated()
		}
	})
}

// classifyOmitted sorts a clone's unclonable tables by what the backup has of them. xtrabackupSeesTables means that
// XtraBackup made the clone, with an account that sees every table.
//
// XtraBackup always copies the files of MyISAM, MERGE, CSV and ARCHIVE tables. But it blocks writes to them only if it
// finds a MyISAM table in information_schema (lock_tables_maybe in its backup_mysql.cc). Files that it copied without
// that lock may be torn, and need not match the backup's GTIDs.
func classifyOmitted(tables []model.EngineTable, xtrabackupSeesTables bool) omittedRows {
	locked := xtrabackupSeesTables && slices.ContainsFunc(tables, func(t model.EngineTable) bool { return t.Engine == "MyISAM" })

	var incomplete, memory []model.EngineTable
	for _, table := range tables {
		copied := locked && slices.Contains([]string{"MyISAM", "MRG_MYISAM", "CSV", "ARCHIVE"}, table.Engine)
		switch {
		case table.Engine == "MEMORY":
			memory = append(memory, table)
		case !copied:
			incomplete = append(incomplete, table)
		}
	}
	return omittedRows{incomplete: model.EngineTablesOf(incomplete), memory: model.EngineTablesOf(memory)}
}
