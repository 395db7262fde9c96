package comparetest

import (
	"context"
	"maps"
	"slices"

	"resilver/watchdog/model"
)

// IDs are those of a server's tables; nil: it has none, and its tables keep their names.
type IDs map[model.TableName]uint64

// Trace is that of a replica.Server.
func (n IDs) Trace(_ context.Context, tables []model.TableName) ([]model.Traced, error) {
	out := make([]model.Traced, len(tables))
	for i, t := range tables {
		if out[i].TableName = t; n[t] > 0 {
			out[i].IDs, out[i].Newest = []uint64{n[t]}, slices.Max(slices.Collect(maps.Values(n)))
		}
	}
	return out, nil
}

// Find is that of a replica.Server.
func (n IDs) Find(_ context.Context, traced []model.Traced) (found, newer []model.TableName, _ error) {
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
			if lost && id > t.Newest && name != t.TableName {
				newer = append(newer, name)
			}
		}
	}
	return found, newer, nil
}
