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
	ownPlugins    = "plugin"
	ownComponents = "component" // MySQL's
	ownFunctions  = "func"      // CREATE FUNCTION … SONAME
	ownServers    = "servers"
	ownFailover   = "replication_asynchronous_connection_failover" // MySQL's
)

// Extensions reads that. What of it is a secret is for nothing that lasts; see Lasting.
func (s *Server) Extensions(ctx context.Context) (Extensions, error) {
	return in(ctx, s, func(ss *session) (Extensions, error) {
		own := Extensions{}
		for _, table := range ss.version.syntax().own {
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
	delete(out, ownServers)
	return out
}

// Script are the statements that make a server's tables say it, for its
// init_file: one a line, and none of them is logged.
func (o Extensions) Script() string {
	var b strings.Builder
	b.WriteString("SET SESSION sql_log_bin = 0;\n")
	for _, table := range slices.Sorted(maps.Keys(o)) {
		insert := "INSERT INTO"
		if table == ownFunctions {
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
	for _, r := range o[ownPlugins] {
		out = append(out, "--plugin-load-add="+r["name"]+"="+r["dl"])
	}
	return out
}

// kinds are what the rows of a table are, and the column that names each.
var kinds = map[string][2]string{ownPlugins: {"plugin", "name"}, ownComponents: {"component", "component_urn"}, ownFunctions: {"function", "name"}, ownServers: {"foreign server", "Server_name"}, ownFailover: {"failover source", "Host"}}

// Compare holds it against what a copy says now: kept are the rows of the tables that
// say the same, in words, and foreign the other tables. Functions may be more.
func (o Extensions) Compare(now Extensions) (kept, foreign []string) {
	for _, table := range slices.Sorted(maps.Keys(o)) {
		was, is := said(o[table]), said(now[table])
		if table == ownFunctions {
			is = slices.DeleteFunc(is, func(row string) bool { return !slices.Contains(was, row) })
		}
		if !slices.Equal(was, is) {
			foreign = append(foreign, "mysql."+table)
			continue
		}
		for _, r := range o[table] {
			kept = append(kept, kinds[table][0]+" "+r[kinds[table][1]])
		}
	}
	return slices.Sorted(slices.Values(kept)), foreign
}

// said are rows in an order of their own.
func said(rows []ExtensionRow) []string {
	var out []string
	for _, r := range rows {
		out = append(out, fmt.Sprint(r)) // its columns are in order
	}
	return slices.Sorted(slices.Values(out))
}
