package model

import (
	"slices"
	"strings"
	"testing"
)

func def(kind, schema, table, name string) SchemaObject {
	return SchemaObject{kind, schema, table, name}
}

func TestMissingSchemaObjects(t *testing.T) {
	shop := map[SchemaObject]string{
		def("schema", "shop", "", ""): "", def("table", "shop", "", "orders"): "1", def("index", "shop", "orders", "PRIMARY"): "2",
		def("index", "shop", "orders", "by_day"): "3", def("trigger", "shop", "orders", "t"): "4", def("procedure", "shop", "", "p"): "5",
	}
	without := func(names ...string) map[SchemaObject]string {
		out := map[SchemaObject]string{}
		for d, hash := range shop {
			if !slices.Contains(names, d.String()) {
				out[d] = hash
			}
		}
		return out
	}
	changed := without()
	changed[def("table", "shop", "", "orders")] = "9"
	more := without()
	more[def("table", "shop", "", "orders")] = "1+"
	more[def("index", "shop", "orders", "for_reports")] = "7"
	cases := []struct {
		name    string
		there   map[SchemaObject]string
		version int
		want    []string
	}{
		{"the same", without(), 90704, nil},
		{"more than the primary has", more, 90704, nil},
		{"an index", without("index shop.orders.by_day"), 90704, []string{"index shop.orders.by_day is missing"}},
		{"a routine", without("procedure shop.p"), 90704, []string{"procedure shop.p is missing"}},
		{"a missing table covers its indexes", without("table shop.orders", "index shop.orders.PRIMARY", "index shop.orders.by_day", "trigger shop.t"), 90704, []string{"table shop.orders is missing"}},
		{"a missing schema covers its objects", map[SchemaObject]string{}, 90704, []string{"schema shop is missing"}},
		{"other columns", changed, 90704, []string{"table shop.orders has a different definition"}},
		{"other columns by another series", changed, 80408, nil},
	}
	for _, c := range cases {
		primary := SchemaSnapshot{Flavor: "mysql", VersionNumber: 90705, Hashes: shop}
		if got := primary.Missing(SchemaSnapshot{Flavor: "mysql", VersionNumber: c.version, Hashes: c.there}); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestOnlyObjectsUnchangedOnThePrimaryCount(t *testing.T) {
	first := SchemaSnapshot{Hashes: map[SchemaObject]string{def("table", "a", "", "kept"): "1", def("table", "a", "", "altered"): "1", def("table", "a", "", "dropped"): "1"}}
	later := SchemaSnapshot{Hashes: map[SchemaObject]string{def("table", "a", "", "kept"): "1", def("table", "a", "", "altered"): "2", def("table", "a", "", "made"): "1"}}
	both := first.UnchangedIn(later)
	if got, want := both.Missing(SchemaSnapshot{}), []string{"table a.kept is missing"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestPrimaryOnlyIsNotMissing covers objects that only the primary has, because of its settings or deliberately.
func TestPrimaryOnlyIsNotMissing(t *testing.T) {
	is := SchemaSnapshot{Hashes: map[SchemaObject]string{
		def("schema", "shop", "", ""): "", def("schema", "percona", "", ""): "", def("table", "shop", "", "scratch"): "1",
		def("index", "shop", "scratch", "PRIMARY"): "1", def("table", "shop", "", "orders"): "1",
	}}
	there := SchemaSnapshot{Hashes: map[SchemaObject]string{def("schema", "shop", "", ""): ""}}
	lacks := "schema percona is missing, table shop.orders is missing, table shop.scratch is missing"
	settled := func(logged, unlogged []string) SchemaSnapshot {
		s := is
		s.BinlogDoDB, s.BinlogIgnoreDB = logged, unlogged
		return s
	}
	for name, c := range map[string]struct {
		is   SchemaSnapshot
		want string
	}{
		"all counts":      {is, lacks},
		"ignored":         {settled(nil, []string{"percona"}), "table shop.orders is missing, table shop.scratch is missing"},
		"limited":         {settled([]string{"percona"}, nil), "schema percona is missing"},
		"named":           {is.Without([]string{"shop.scratch", "percona"}), "table shop.orders is missing"},
		"a schema's name": {is.Without([]string{"shop"}), "schema percona is missing"},
	} {
		if got := strings.Join(c.is.Missing(there), ", "); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestForeignKeysWithoutAName checks that they are compared by table and reference, because MariaDB 12.1 generates
// other names.
func TestForeignKeysWithoutAName(t *testing.T) {
	of := func(version int, keys string) SchemaSnapshot {
		s := SchemaSnapshot{Flavor: "mariadb", VersionNumber: version, Hashes: map[SchemaObject]string{}}
		for key := range strings.FieldsSeq(keys) {
			part := strings.Split(key, ":")
			s.Hashes[def("constraint", "s", part[0], part[1])] = part[2]
		}
		return s
	}
	older := of(110809, "t:t_ibfk_1:a t:t_ibfk_2:b t:named:c")
	for name, c := range map[string]struct {
		primary, replica SchemaSnapshot
		missing          string
	}{
		"a newer replica":      {older, of(120302, "t:1:a t:2:b t:named:c"), ""},
		"a newer primary":      {of(120302, "t:1:a t:2:b"), older, ""},
		"one of each, renamed": {older, of(120302, "t:was_ibfk_1:a t:1:b t:named:c"), ""},
		"both are upgraded":    {of(120302, "t:t_ibfk_1:a"), of(120302, "t:1:a"), ""},
		"worded otherwise":     {older, of(120302, "t:1:A t:2:B t:named:C"), ""},
		"one is gone":          {older, of(120302, "t:1:b t:named:c"), "t.t_ibfk_1"},
		"one of two alike":     {of(120302, "t:1:a t:2:a"), of(120302, "t:2:a"), "t.1"},
		"another table's":      {of(120302, "t:1:a"), of(110809, "u:u_ibfk_1:a"), "t.1"},
		"to another table":     {of(120302, "t:1:a"), of(120302, "t:1:b"), "t.1"},
		"a name counts":        {older, of(120302, "t:1:a t:2:b t:3:c"), "t.named"},
	} {
		var want []string
		if c.missing != "" {
			want = []string{"constraint s." + c.missing + " is missing"}
		}
		if got := c.primary.Missing(c.replica); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}
