package schemadiff

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestOnlyPersistentlyMissingObjectsCount catches a replica between a DROP and a CREATE in every check, each time for
// another table. Only a table that is never there counts as missing.
func TestOnlyPersistentlyMissingObjectsCount(t *testing.T) {
	table := func(name string) model.SchemaObject {
		return model.SchemaObject{Kind: "table", Schema: "shop", Name: name}
	}
	tables := []model.SchemaObject{table("a"), table("b"), table("c")}
	is := func(without ...model.SchemaObject) model.SchemaSnapshot {
		s := model.SchemaSnapshot{Executed: "0-1-9", Hashes: map[model.SchemaObject]string{}}
		for _, d := range tables {
			if !slices.Contains(without, d) {
				s.Hashes[d] = "1"
			}
		}
		return s
	}
	for _, c := range []struct {
		name  string
		lacks func(look int) []model.SchemaObject
		want  []string
	}{
		{"another one each time", func(look int) []model.SchemaObject { return tables[look%3 : look%3+1] }, nil},
		{"always the same", func(int) []model.SchemaObject { return tables[:1] }, []string{"table shop.a is missing"}},
		{"one of them always", func(look int) []model.SchemaObject { return []model.SchemaObject{tables[0], tables[1+look%2]} }, []string{"table shop.a is missing"}},
		{"once", func(look int) []model.SchemaObject { return tables[:max(0, 1-look)] }, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			look := 0
			l := Comparison{Timeout: time.Second,
				Primary: func(context.Context) (model.SchemaSnapshot, error) { return is(), nil },
				Replica: func(context.Context) (model.SchemaSnapshot, error) {
					look++
					return is(c.lacks(look - 1)...), nil
				},
				Observe: func(context.Context) (state.Observation, error) { return state.Observation{Executed: "0-1-9"}, nil }}
			got, err := l.Missing(t.Context(), is())
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("%s: %q, %v, want %q", c.name, got, err, c.want)
			}
		})
	}
}
