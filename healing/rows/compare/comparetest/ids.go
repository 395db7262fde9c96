package comparetest

import (
	"context"
	"maps"
	"slices"

	"resilver/watchdog/model"
)

// IDs are those of a server's tables; nil: it has none, and its tables keep their names.
type IDs map[model.TableName]uint64

// TrackTables is that of a mysql.Server.
func (n IDs) TrackTables(_ context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	out := make([]model.TrackedTable, len(tables))
	for i, t := range tables {
		if out[i].TableName = t; n[t] > 0 {
			out[i].IDs, out[i].MaxTableID = []uint64{n[t]}, slices.Max(slices.Collect(maps.Values(n)))
		}
	}
	return out, nil
}

// FindTrackedTables is that of a mysql.Server.
func (n IDs) FindTrackedTables(_ context.Context, traced []model.TrackedTable) (found, newer []model.TableName, _ error) {
	for _, t := range traced {
		if len(t.IDs) == 0 {
			found = append(found, t.TableName)
			continue
		}
		lost := true
		for name, id := range n {
			if id == t.IDs[0] {
				found, lost = append(found, name), false
			}
		}
		if _, there := n[t.TableName]; lost && there {
			found = append(found, t.TableName)
		}
		for name, id := range n {
			if lost && id > t.MaxTableID && name != t.TableName {
				newer = append(newer, name)
			}
		}
	}
	return found, newer, nil
}
