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

// FindTrackedTables returns in found the tables that now have the tracked ids, like mysql.Server.FindTrackedTables. If
// an id is gone, found has the table of the same name, if any, and newer has the tables that were created since.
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
