package peer

import (
	"slices"
	"testing"

	"resilver/watchdog/model"
)

// During a rolling upgrade, two sidecars hash the same table differently. Neither may take that for a difference, and
// both must still notice a missing table.
func TestSchemaHashesOfAnotherReleaseAreNotCompared(t *testing.T) {
	orders := model.SchemaObject{Kind: "table", Schema: "shop", Name: "orders"}
	items := model.SchemaObject{Kind: "table", Schema: "shop", Name: "items"}
	snapshot := func(format int, hash string, tables ...model.SchemaObject) model.SchemaSnapshot {
		s := model.SchemaSnapshot{Flavor: "mariadb", VersionNumber: 101118, HashFormat: format, Hashes: map[model.SchemaObject]string{}}
		for _, table := range tables {
			s.Hashes[table] = hash
		}
		return s
	}
	byThisRelease := func(s model.SchemaSnapshot) model.SchemaSnapshot { return newSchemaResponse(s).toSnapshot() }
	byRelease06 := func(s model.SchemaSnapshot) model.SchemaSnapshot {
		received := byThisRelease(s)
		received.HashFormat = 0
		received.VersionNumber = newSchemaResponse(s).VersionNumber
		return received
	}

	missing := []string{"table shop.items is missing"}
	different := append(missing, "table shop.orders has a different definition")
	for name, c := range map[string]struct {
		primary, replica model.SchemaSnapshot
		want             []string
	}{
		"an old primary":             {byThisRelease(snapshot(0, "a", orders, items)), snapshot(1, "b", orders), missing},
		"an old replica":             {byRelease06(snapshot(1, "a", orders, items)), snapshot(0, "b", orders), missing},
		"both new":                   {byThisRelease(snapshot(1, "a", orders, items)), snapshot(1, "b", orders), different},
		"both old":                   {byRelease06(snapshot(0, "a", orders, items)), snapshot(0, "b", orders), different},
		"an old node checks a donor": {byRelease06(snapshot(1, "a", orders, items)), byRelease06(snapshot(1, "b", orders)), different},
		"the primary is upgraded during a check": {
			snapshot(0, "a", orders, items).UnchangedIn(snapshot(1, "b", orders, items)), snapshot(1, "b", orders), missing,
		},
	} {
		if got := c.primary.Missing(c.replica); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
