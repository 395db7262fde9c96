package mysql

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/series"
)

// Every variable, privilege and column that package series lists for a release series exists on a real server of that
// series.
func TestSeriesKeywordsExistOnRealServers(t *testing.T) {
	for _, n := range []*node{lab.source, mariaPair(t).source} {
		v, err := parseVersion(n.queryValue(t, "SELECT VERSION()"), "")
		if err != nil {
			t.Fatal(err)
		}
		has := func(kind string, there []string) {
			for i := range there {
				there[i] = strings.ToLower(there[i])
			}
			for _, word := range series.WordsOfKind(v.flavor, v.number, kind) {
				if !slices.Contains(there, word) {
					t.Errorf("%s has no %s %s", v.text, kind, word)
				}
			}
		}
		has(series.Variable, append(n.queryFirstColumn(t, "SHOW GLOBAL VARIABLES"), n.queryFirstColumn(t, "SHOW SESSION VARIABLES")...))
		has(series.Privilege, n.queryFirstColumn(t, "SHOW PRIVILEGES"))
		for _, table := range series.Tables() {
			schema, name, _ := strings.Cut(table, ".")
			has(table, n.queryFirstColumn(t, "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = '"+schema+"' AND LOWER(TABLE_NAME) = '"+name+"'"))
		}
	}
}

// queryFirstColumn returns the first column of a query's result.
func (n *node) queryFirstColumn(t *testing.T, text string) (out []string) {
	t.Helper()
	rows, err := n.root.QueryContext(t.Context(), text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	defer func() { _ = rows.Close() }()
	names, err := rows.Columns()
	if err != nil {
		t.Fatal(err)
	}
	cells := make([]any, len(names))
	var first string
	cells[0] = &first
	for i := range cells[1:] {
		cells[i+1] = new(any)
	}
	for rows.Next() {
		if err := rows.Scan(cells...); err != nil {
			t.Fatal(err)
		}
		out = append(out, first)
	}
	if rows.Err() != nil {
		t.Fatal(rows.Err())
	}
	return out
}
