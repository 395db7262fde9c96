package mysql

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/config/quote"
)

// Extensions are what schema mysql says of one server alone, by table: the code that it
// loads, and its foreign servers. The statements that make it are not
// replicated, so a copy has the donor's; but for functions, of which a copy has
// those of the primary and lacks those that were made here alone. A table that is
// missing is not known.
type Extensions map[string][]ExtensionRow

// ExtensionRow is a row by its columns; one that is NULL is missing.
type ExtensionRow map[string]string

// The tables of Extensions.
const (
	pluginTable          = "plugin"
	componentTable       = "component" // MySQL's
	functionTable        = "func"      // CREATE FUNCTION … SONAME
	serversTable         = "servers"
	failoverSourcesTable = "replication_asynchronous_connection_failover" // MySQL's
)

// Extensions reads that. What of it is a secret is for nothing that lasts; see Lasting.
func (s *Server) Extensions(ctx context.Context) (Extensions, error) {
	return inSession(ctx, s, func(ss *session) (Extensions, error) {
		own := Extensions{}
		for _, table := range ss.version.syntax().extensionTables {
			rows, err := ss.query(ctx, "read mysql."+table, "SELECT * FROM mysql."+table)
			if err != nil {
				return nil, err
			}
			own[table] = []ExtensionRow{}
			for _, r := range rows {
				one := ExtensionRow{}
				for column, cell := range r.cells {
					if cell.Valid {
						one[column] = cell.String
					}
				}
				own[table] = append(own[table], one)
			}
		}
		return own, nil
	})
}

// WithoutSecrets is what of it may be kept in a file: foreign servers have passwords.
func (o Extensions) WithoutSecrets() Extensions {
	out := maps.Clone(o)
	delete(out, serversTable)
	return out
}

// Script are the statements that make a server's tables say it, for its
// init_file: one a line, and none of them is logged.
func (o Extensions) Script() string {
	var b strings.Builder
	b.WriteString("SET SESSION sql_log_bin = 0;\n")
	for _, table := range slices.Sorted(maps.Keys(o)) {
		insert := "INSERT INTO"
		if table == functionTable {
			insert = "INSERT IGNORE INTO" // beside the primary's
		} else {
			fmt.Fprintf(&b, "DELETE FROM mysql.%s;\n", quote.Identifier(table))
		}
		for _, r := range o[table] {
			var columns, values []string
			for _, column := range slices.Sorted(maps.Keys(r)) {
				columns, values = append(columns, quote.Identifier(column)), append(values, fmt.Sprintf("_utf8mb4 X'%X'", r[column]))
			}
			fmt.Fprintf(&b, "%s mysql.%s (%s) VALUES (%s);\n", insert, quote.Identifier(table), strings.Join(columns, ", "), strings.Join(values, ", "))
		}
	}
	return b.String()
}

// PluginLoadOptions are the options by which a server that does not have these rows yet
// loads the same plugins: its option files may set their variables.
func (o Extensions) PluginLoadOptions() []string {
	var out []string
	for _, r := range o[pluginTable] {
		out = append(out, "--plugin-load-add="+r["name"]+"="+r["dl"])
	}
	return out
}

// extensionLabels are what the rows of a table are, and the column that names each.
var extensionLabels = map[string][2]string{pluginTable: {"plugin", "name"}, componentTable: {"component", "component_urn"}, functionTable: {"function", "name"}, serversTable: {"foreign server", "Server_name"}, failoverSourcesTable: {"failover source", "Host"}}

// Compare holds it against what a copy says now: kept are the rows of the tables that
// say the same, in words, and foreign the other tables. Functions may be more.
func (o Extensions) Compare(now Extensions) (kept, foreign []string) {
	for _, table := range slices.Sorted(maps.Keys(o)) {
		was, is := sortedRowTexts(o[table]), sortedRowTexts(now[table])
		if table == functionTable {
			is = slices.DeleteFunc(is, func(row string) bool { return !slices.Contains(was, row) })
		}
		if !slices.Equal(was, is) {
			foreign = append(foreign, "mysql."+table)
			continue
		}
		for _, r := range o[table] {
			kept = append(kept, extensionLabels[table][0]+" "+r[extensionLabels[table][1]])
		}
	}
	return slices.Sorted(slices.Values(kept)), foreign
}

// sortedRowTexts are rows in an order of their own.
func sortedRowTexts(rows []ExtensionRow) []string {
	var out []string
	for _, r := range rows {
		out = append(out, fmt.Sprint(r)) // its columns are in order
	}
	return slices.Sorted(slices.Values(out))
}
