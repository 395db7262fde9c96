package model

import "testing"

func TestExcludedBy(t *testing.T) {
	for _, c := range []struct{ schema, table, pattern string }{
		{"percona", "checksums", "percona"},
		{"shop", "tmp", "shop.tmp"},
		{"reports", "tmp_1", "reports.tmp_*"},
		{"reports", "tmp_", "reports.tmp_*"},
		{"reports2", "x", "reports?"},
		{"a", "tmp_1", "*.tmp_*"},
		{"my.db", "a", "my?db.a"},
		{"shop", "a.b", "shop.a.b"},
		{"a/b", "c/d", "a*.c?d"},
		{"bücher", "x", "b?cher"},
	} {
		name := TableName{c.schema, c.table}
		if by := name.ExcludedBy([]string{"other", c.pattern, "*"}); by != c.pattern {
			t.Errorf("%s is left out by %q, want %q", name, by, c.pattern)
		}
	}
	for _, c := range []struct{ schema, table, pattern string }{
		{"percona2", "checksums", "percona"},
		{"Percona", "checksums", "percona"}, // another schema, to the server
		{"shop", "percona", "percona"},
		{"shop", "tmp2", "shop.tmp"},
		{"reports", "a_tmp_1", "reports.tmp_*"},
		{"reports", "x", "reports?"},
	} {
		if name := (TableName{c.schema, c.table}); name.ExcludedBy([]string{c.pattern}) != "" {
			t.Errorf("%s is left out by %s", name, c.pattern)
		}
	}
}
