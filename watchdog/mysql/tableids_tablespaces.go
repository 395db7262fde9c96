package mysql

import (
	"context"
	"math"
	"path"
	"strconv"
	"strings"

	"resilver/watchdog/model"
)

// MySQL opens every table to list InnoDB's table ids, which takes up to half a minute for 20,000 tables. It lists
// tablespace ids from its data dictionary. A table with a tablespace of its own keeps that id when it is renamed or
// exchanged, and gets a higher one when it is rebuilt, so resilver tracks such a table by its tablespace.

// tablespaceFlag marks the ids in a [model.TrackedTable] as tablespace ids.
const tablespaceFlag = 1 << 52

// isTrackedByTablespace reports whether the ids recorded for a table are InnoDB tablespace ids rather than table ids.
func isTrackedByTablespace(table model.TrackedTable) bool {
	return table.MaxTableID&tablespaceFlag != 0
}

// trackByTablespace returns each table with its tablespace ids, by which its rows can be found again after a rename. It
// returns nil on MariaDB, and if any of the tables or partitions has no tablespace of its own.
func (ss *session) trackByTablespace(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	if ss.version.flavor != flavorMySQL {
		return nil, nil
	}
	ids, err := ss.tablespaceIDs(ctx)
	if err != nil {
		return nil, err
	}

	tracked := trackByID(tables, ids)
	for _, table := range tracked {
		partitions, err := ss.queryScalar(ctx, "count the partitions of a table", // a table without partitions has one row
			"SELECT COUNT(*) AS answer FROM information_schema.PARTITIONS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?", table.Schema, table.Table)
		if err != nil || len(table.IDs) == 0 || partitions != strconv.Itoa(len(table.IDs)) || !isTrackedByTablespace(table) {
			return nil, err
		}
	}
	return tracked, nil
}

// tablespaceIDs returns the InnoDB tablespace id of each MySQL table or partition that has a tablespace of its own, the
// oldest first. Each id has the bit tablespaceFlag set, which distinguishes it from a table id.
func (ss *session) tablespaceIDs(ctx context.Context) ([]tableID, error) {
	const query = `SELECT CAST(SPACE AS UNSIGNED) AS id, PATH AS path FROM information_schema.INNODB_TABLESPACES_BRIEF
		WHERE SPACE_TYPE = 'Single' AND PATH LIKE '%.ibd' ORDER BY 1`
	var ids []tableID
	err := ss.queryEach(ctx, slowTimeout, "read the ids of tablespaces", query, func(r *row) {
		dir, file := path.Split(strings.TrimSuffix(r.text("path"), ".ibd"))
		name := innodbName(path.Base(dir) + "/" + file)
		if id := r.unsigned("id"); id < firstReservedTablespace {
			ids = append(ids, tableID{id: id | tablespaceFlag, name: name, building: strings.HasSuffix(name, "/")})
		}
	})
	if err != nil {
		return nil, err
	}
	return ids, nil
}

// firstReservedTablespace is below the ids of mysql.ibd, undo and temporary tablespaces, and above those of tables.
const firstReservedTablespace = 0xF0000000

// addSharedTables appends the InnoDB tables that are stored in a shared tablespace to ids, which lists the tables with
// a tablespace of their own. The appended tables have no tablespace id that shows their age. They get the highest
// possible id, so that they count as newly created. A search for a table that has been rebuilt then includes all of
// them.
func (ss *session) addSharedTables(ctx context.Context, ids []tableID) ([]tableID, error) {
	// Count the tablespaces under each encoded name. Tables share one if their names differ only beyond ASCII.
	unmatched := make(map[string]int, len(ids))
	for _, table := range ids {
		unmatched[table.name]++
	}
	err := ss.queryEach(ctx, slowTimeout, "list InnoDB tables", "SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES WHERE ENGINE = 'InnoDB'", func(r *row) {
		name := encodeTableName(model.TableName{Schema: r.text("db"), Table: r.text("name")})
		unmatched[name]--
		if unmatched[name] < 0 {
			ids = append(ids, tableID{id: math.MaxUint64, name: name})
		}
	})
	if err != nil {
		return nil, err
	}
	return ids, nil
}
