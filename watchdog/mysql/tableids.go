package mysql

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// TrackTables returns the given tables with their current InnoDB ids. With that result, [Server.FindTrackedTables] can
// later find the tables' rows, even after a rename.
func (s *Server) TrackTables(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	return inSession(ctx, s, func(ss *session) ([]model.TrackedTable, error) {
		if tracked, err := ss.trackByTablespace(ctx, tables); tracked != nil || err != nil {
			return tracked, err
		}
		ids, err := ss.tableIDs(ctx, 0)
		if err != nil {
			return nil, err
		}
		return trackByID(tables, ids), nil
	})
}

// trackByID returns each table with its InnoDB ids, by which its rows can be found again after a rename. The parameter
// ids must hold all of the server's ids in ascending order. Each result also has MaxTableID: tables with a higher id
// count as created later. MaxTableID stays below the id of any table that a running DDL statement is still building,
// and such ids are not listed.
func trackByID(tables []model.TableName, ids []tableID) []model.TrackedTable {
	var maxID uint64
	for _, entry := range ids {
		if entry.building { // this table will replace an existing one, and must then count as created later
			break
		}
		maxID = entry.id
	}

	tracked := make([]model.TrackedTable, len(tables))
	for i, table := range tables {
		tracked[i] = model.TrackedTable{TableName: table, MaxTableID: maxID}
		name := encodeTableName(table)
		for _, entry := range ids {
			if !entry.building && entry.name == name {
				tracked[i].IDs = append(tracked[i].IDs, entry.id)
			}
		}
	}
	return tracked
}

// FindTrackedTables returns the tables that now contain the rows of the tables that [Server.TrackTables] has recorded.
// It finds them by their InnoDB ids.
//
// An InnoDB id disappears when its table is rebuilt, repartitioned or dropped. The rows may then be in a table with the
// old name, which is included in found. They may also be in any table that was created since. Those tables are returned
// in newer.
func (s *Server) FindTrackedTables(ctx context.Context, tracked []model.TrackedTable) (found, newer []model.TableName, err error) {
	ss, err := s.sessionWithCurrentGrants(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer ss.release()

	tablesByName, err := ss.tablesByEncodedName(ctx)
	if err != nil {
		return nil, nil, err
	}
	tableIDs, tablespaceIDs, err := ss.readIDsForTracked(ctx, tracked)
	if err != nil {
		return nil, nil, err
	}

	for _, table := range tracked {
		ids := tableIDs
		if isTrackedByTablespace(table) {
			ids = tablespaceIDs
		}
		tableFound, tableNewer := locateTrackedTable(table, ids, tablesByName)
		found = append(found, tableFound...)
		newer = append(newer, tableNewer...)
	}

	found = sortedUniqueTables(found)
	newer = slices.DeleteFunc(sortedUniqueTables(newer), func(table model.TableName) bool { return slices.Contains(found, table) })
	return found, newer, nil
}

// tablesByEncodedName lists the tables in user schemas, keyed by their InnoDB-style names (see encodeTableName).
// Several tables can share a key, because that encoding replaces every character beyond ASCII with "?".
func (ss *session) tablesByEncodedName(ctx context.Context) (map[string][]model.TableName, error) {
	if err := ss.requirePrivilege(ctx, "REFERENCES"); err != nil { // a hidden table would seem to have been dropped
		return nil, fmt.Errorf("list tables: %w; `resilver grants` prints the required GRANT statements", err)
	}

	tables := map[string][]model.TableName{}
	err := ss.queryEach(ctx, slowTimeout, "list tables", `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
			WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`, func(r *row) {
		table := model.TableName{Schema: r.text("db"), Table: r.text("name")}
		name := encodeTableName(table)
		tables[name] = append(tables[name], table)
	})
	if err != nil {
		return nil, err
	}
	return tables, nil
}

// locateTrackedTable returns the tables that now contain the rows of a table, which may have been renamed or rebuilt.
// table.IDs holds the InnoDB ids that the table had earlier. The parameters ids and tablesByName list the server's
// current InnoDB ids and tables.
//
// The first result, found, has the tables with one of the earlier ids. If such an id is gone, the table was rebuilt or
// dropped. Any table with the old name is then added to found. The second result, newer, then has the tables that were
// created since, because they may contain the rows too.
func locateTrackedTable(table model.TrackedTable, ids []tableID, tablesByName map[string][]model.TableName) (found, newer []model.TableName) {
	missingIDs := len(table.IDs)
	for _, entry := range ids {
		if slices.Contains(table.IDs, entry.id) {
			found = append(found, tablesByName[entry.name]...)
			missingIDs--
		}
	}
	if missingIDs == 0 && len(table.IDs) > 0 {
		return found, nil
	}

	sameName := tablesByName[encodeTableName(table.TableName)]
	found = append(found, sameName...)
	if len(table.IDs) == 0 && len(sameName) > 0 { // an older release of resilver has recorded only the name
		return found, nil
	}

	for _, entry := range ids {
		if entry.id > table.MaxTableID {
			newer = append(newer, tablesByName[entry.name]...)
		}
	}
	return found, newer
}

// readIDsForTracked reads the current InnoDB ids that are needed to find the given tables again. Each table is tracked
// either by table id or by tablespace id. The list of each kind of id is read only if some table needs it.
func (ss *session) readIDsForTracked(ctx context.Context, tracked []model.TrackedTable) (tableIDs, tablespaceIDs []tableID, err error) {
	var neededIDs []uint64
	for _, table := range tracked {
		if !isTrackedByTablespace(table) {
			neededIDs = append(neededIDs, table.MaxTableID+1)
			neededIDs = append(neededIDs, table.IDs...)
		}
	}
	if len(neededIDs) > 0 {
		if tableIDs, err = ss.tableIDs(ctx, slices.Min(neededIDs)); err != nil {
			return nil, nil, err
		}
	}

	if slices.ContainsFunc(tracked, isTrackedByTablespace) {
		if tablespaceIDs, err = ss.tablespaceIDs(ctx); err != nil {
			return tableIDs, nil, err
		}
		tablespaceIDs, err = ss.addSharedTables(ctx, tablespaceIDs)
	}
	return tableIDs, tablespaceIDs, err
}

func sortedUniqueTables(tables []model.TableName) []model.TableName {
	slices.SortFunc(tables, func(a, b model.TableName) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(tables)
}

// tableID is InnoDB's id of a table or partition.
type tableID struct {
	id       uint64
	name     string // in the form of encodeTableName
	building bool   // a running DDL statement is still building the table
}

// tableIDs returns the ids and names of the InnoDB tables and partitions whose id is at least minID, the oldest first.
// It sets the field building for a table that a running DDL statement is still building.
func (ss *session) tableIDs(ctx context.Context, minID uint64) ([]tableID, error) {
	query := fmt.Sprintf("SELECT TABLE_ID AS id, NAME AS name FROM %s WHERE TABLE_ID >= %d ORDER BY TABLE_ID",
		ss.version.syntax().innodbTablesView, minID)

	var ids []tableID
	err := ss.queryEach(ctx, slowTimeout, "read the ids of tables", query, func(r *row) {
		name := innodbName(r.text("name"))
		ids = append(ids, tableID{id: r.unsigned("id"), name: name, building: strings.HasSuffix(name, "/")})
	})
	if err != nil {
		return nil, err
	}
	return ids, nil
}

// innodbName converts a "schema/table" name from InnoDB's dictionary so that it can be compared with a result of
// encodeTableName. It removes a partition's suffix, and replaces every encoded character beyond ASCII with "?".
func innodbName(name string) string {
	table, _, _ := strings.Cut(name, "#")
	if !strings.Contains(table, "@") {
		return table
	}
	return encodedCharPattern.ReplaceAllStringFunc(table, func(code string) string {
		if isASCII := len(code) == 5 && code < "@0080"; isASCII {
			return code
		}
		return "?"
	})
}

// encodedCharPattern matches an encoded character in a file name: either its code point, or a code from the server's
// own table of letters.
var encodedCharPattern = regexp.MustCompile("@([0-9a-f]{4}|..)")

// encodeTableName returns a table's name as InnoDB stores it, which is "schema/table" in the server's file name
// encoding. Unlike InnoDB, it replaces every character beyond ASCII with "?".
func encodeTableName(table model.TableName) string {
	return encodeName(table.Schema) + "/" + encodeName(table.Table)
}

// encodeName is encodeTableName for the name of only a schema or table.
func encodeName(plain string) string {
	var name strings.Builder
	for _, char := range plain {
		switch {
		case char >= 0x80:
			name.WriteByte('?')
		case char == '_', '0' <= char && char <= '9', 'a' <= char && char <= 'z', 'A' <= char && char <= 'Z':
			name.WriteRune(char)
		default:
			fmt.Fprintf(&name, "@%04x", char)
		}
	}
	return name.String()
}
