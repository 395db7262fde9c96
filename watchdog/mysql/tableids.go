package mysql

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// TrackTables says how the rows of tables are found again later, under whatever name.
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

// trackByID notes the ids of tables, and the newest id of all.
func trackByID(tables []model.TableName, ids []tableID) []model.TrackedTable {
	newest := uint64(0)
	for i, is := range ids {
		if is.building { // it takes the place of its table when that statement ends
			break
		}
		newest = ids[i].id
	}
	out := make([]model.TrackedTable, len(tables))
	for i, t := range tables {
		out[i] = model.TrackedTable{TableName: t, MaxTableID: newest}
		name := encodeTableName(t)
		for _, is := range ids {
			if !is.building && is.name == name {
				out[i].IDs = append(out[i].IDs, is.id)
			}
		}
	}
	return out
}

// FindTrackedTables says which tables have the rows now that others had. Where some are not found any more,
// because their table was rebuilt, partitioned otherwise or dropped, they may be in one of that
// name, or in any made since, which are newer.
func (s *Server) FindTrackedTables(ctx context.Context, traced []model.TrackedTable) (found, newer []model.TableName, err error) {
	err = s.withSession(ctx, func(ss *session) error {
		named := map[string][]model.TableName{}
		err := ss.queryEach(ctx, slowTimeout, "list tables", `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
			WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`, func(r *row) {
			t := model.TableName{Schema: r.text("db"), Table: r.text("name")}
			name := encodeTableName(t)
			named[name] = append(named[name], t)
		})
		if err != nil {
			return err
		}
		byTable, byTablespace, err := ss.readIDsForTracked(ctx, traced)
		if err != nil {
			return err
		}
		for _, t := range traced {
			ids := byTable
			if isTrackedByTablespace(t) {
				ids = byTablespace
			}
			left := len(t.IDs)
			for _, is := range ids {
				if slices.Contains(t.IDs, is.id) {
					found, left = append(found, named[is.name]...), left-1
				}
			}
			if left == 0 && len(t.IDs) > 0 {
				continue
			}
			same := named[encodeTableName(t.TableName)]
			if found = append(found, same...); len(t.IDs) == 0 && len(same) > 0 { // an older release has noted it
				continue
			}
			for _, is := range ids {
				if is.id > t.MaxTableID {
					newer = append(newer, named[is.name]...)
				}
			}
		}
		return nil
	})
	found = sortedUniqueTables(found)
	newer = slices.DeleteFunc(sortedUniqueTables(newer), func(t model.TableName) bool { return slices.Contains(found, t) })
	return found, newer, err
}

// readIDsForTracked reads the table ids and the tablespace ids, each only if one of the tracked tables needs them.
func (ss *session) readIDsForTracked(ctx context.Context, tracked []model.TrackedTable) (byTable, byTablespace []tableID, err error) {
	var needed []uint64
	for _, t := range tracked {
		if !isTrackedByTablespace(t) {
			needed = append(append(needed, t.MaxTableID+1), t.IDs...)
		}
	}
	if len(needed) > 0 {
		if byTable, err = ss.tableIDs(ctx, slices.Min(needed)); err != nil {
			return nil, nil, err
		}
	}
	if slices.ContainsFunc(tracked, isTrackedByTablespace) {
		if byTablespace, err = ss.tablespaceIDs(ctx); err == nil {
			byTablespace, err = ss.addSharedTables(ctx, byTablespace)
		}
	}
	return byTable, byTablespace, err
}

func sortedUniqueTables(tables []model.TableName) []model.TableName {
	slices.SortFunc(tables, func(a, b model.TableName) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(tables)
}

// tableID is what InnoDB knows a table by, or a partition.
type tableID struct {
	id       uint64
	name     string // as encodeTableName has it
	building bool   // by a statement that has not ended
}

// tableIDs lists those from one id on, the oldest first.
func (ss *session) tableIDs(ctx context.Context, from uint64) ([]tableID, error) {
	var out []tableID
	query := fmt.Sprintf("SELECT TABLE_ID AS id, NAME AS name FROM %s WHERE TABLE_ID >= %d ORDER BY TABLE_ID", ss.version.syntax().innodbTablesView, from)
	err := ss.queryEach(ctx, slowTimeout, "read the ids of tables", query, func(r *row) {
		name := innodbName(r.text("name"))
		out = append(out, tableID{r.unsigned("id"), name, strings.HasSuffix(name, "/")})
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// innodbName converts a name in InnoDB's dictionary to the form of encodeTableName. A partition gets its table's name.
func innodbName(name string) string {
	table, _, _ := strings.Cut(name, "#")
	if !strings.Contains(table, "@") {
		return table
	}
	return encodedCharPattern.ReplaceAllStringFunc(table, func(code string) string {
		if len(code) == 5 && code < "@0080" {
			return code
		}
		return "?"
	})
}

// encodedCharPattern is a character in a file's name: by its number, or by the server's own table of letters.
var encodedCharPattern = regexp.MustCompile("@([0-9a-f]{4}|..)")

// encodeTableName is how InnoDB names a table: as its files are, but for the letters beyond ASCII, which
// are all alike here.
func encodeTableName(t model.TableName) string {
	var b strings.Builder
	for i, part := range []string{t.Schema, t.Table} {
		if i > 0 {
			b.WriteByte('/')
		}
		for _, c := range part {
			switch {
			case c >= 0x80:
				b.WriteByte('?')
			case c == '_', '0' <= c && c <= '9', 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z':
				b.WriteRune(c)
			default:
				fmt.Fprintf(&b, "@%04x", c)
			}
		}
	}
	return b.String()
}
