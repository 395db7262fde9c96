package comparetest

import (
	"context"
	"maps"
	"slices"

	"resilver/watchdog/model"
)

// IDs maps a server's tables to their InnoDB ids. If it is nil, tables are identified only by name.
type IDs map[model.TableName]uint64

// TrackTables returns each table with its id and the highest id of any table, like mysql.Server.TrackTables.
func (ids IDs) TrackTables(_ context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	tracked := make([]model.TrackedTable, len(tables))
	for i, name := range tables {
		tracked[i].TableName = name
		if ids[name] > 0 {
			tracked[i].IDs = []uint64{ids[name]}
			tracked[i].MaxTableID = slices.Max(slices.Collect(maps.Values(ids)))
		}
	}
	return tracked, nil
}

// FindTrackedTables looks up the current names of tables by the table ids that were recorded for them, like
// mysql.Server.FindTrackedTables. The first result has those names. If a table's id no longer exists, the first result
// has the table of the same name instead, if there is one. The second result then has the tables that were created
// after the id was recorded.
func (ids IDs) FindTrackedTables(_ context.Context, tracked []model.TrackedTable) (found, newer []model.TableName, _ error) {
	for _, t := range tracked {
		if len(t.IDs) == 0 {
			found = append(found, t.TableName)
			continue
		}

		idExists := false
		for name, id := range ids {
			if id == t.IDs[0] {
				found = append(found, name)
				idExists = true
			}
		}
		if idExists {
			continue
		}

		if _, nameExists := ids[t.TableName]; nameExists {
			found = append(found, t.TableName)
		}
		for name, id := range ids {
			if id > t.MaxTableID && name != t.TableName {
				newer = append(newer, name)
			}
		}
	}
	return found, newer, nil
}
