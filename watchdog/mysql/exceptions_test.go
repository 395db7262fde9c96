package mysql

import "testing"

func TestDescribeUnloggedSchemas(t *testing.T) {
	for want, filters := range map[string]BinlogFilters{
		"":                              {Ignore: []string{"performance_schema"}},
		"b, later":                      {Ignore: []string{"b", "later"}},
		"all but a; currently b, mysql": {Do: []string{"a"}, Ignore: []string{"a"}},
		"all but a, b, mysql":           {Do: []string{"a", "b", "mysql"}},
	} {
		if got := filters.describeUnlogged([]string{"a", "b", "mysql", "sys"}); got != want {
			t.Errorf("%+v: got %q, want %q", filters, got, want)
		}
	}
}
