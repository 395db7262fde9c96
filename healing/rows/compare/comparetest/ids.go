package comparetest

import (
	"context"
	"maps"
	"slices"

	"resilver/watchdog/model"
)

// IDs maps a server's tables to their InnoDB ids. If it is nil, tables are identified only by name.
type IDs map[model.TableName]uint64

// TrackTables imitates mysql.Server.TrackTables.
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

// FindTrackedTables imitates mysql.Server.FindTrackedTables.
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
