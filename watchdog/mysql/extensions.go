package mysql

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/config/quote"
)

// Extensions holds the rows of the mysql schema that belong to one server, by table name: its plugins, components,
// loadable functions, foreign servers and failover sources. A table that is absent from the map is unknown.
//
// The statements that create these rows are not replicated, so a clone has the donor's rows instead of this server's.
// Functions are the exception: a clone has those of the primary, and lacks only those created on this server alone.
type Extensions map[string][]ExtensionRow

// ExtensionRow maps column names to values. It omits columns that are NULL.
type ExtensionRow map[string]string

// The tables of the mysql schema that Extensions covers.
const (
	pluginTable          = "plugin"
	componentTable       = "component" // MySQL only
	functionTable        = "func"      // CREATE FUNCTION … SONAME
	serversTable         = "servers"
	failoverSourcesTable = "replication_asynchronous_connection_failover" // MySQL only
)

// Extensions reads the server's plugins, components, loadable functions, foreign servers and failover sources from
// their tables in the mysql schema. The result may contain passwords; use [Extensions.WithoutSecrets] before storing
// it.
func (s *Server) Extensions(ctx context.Context) (Extensions, error) {
	return inSession(ctx, s, func(ss *session) (Extensions, error) {
		extensions := Extensions{}
		for _, table := range ss.version.syntax().extensionTables {
			rows, err := ss.query(ctx, "read mysql."+table, "SELECT * FROM mysql."+table)
			if err != nil {
				return nil, err
			}

			extensions[table] = []ExtensionRow{}
			for _, r := range rows {
				values := ExtensionRow{}
				for column, cell := range r.cells {
					if cell.Valid {
						values[column] = cell.String
					}
				}
				extensions[table] = append(extensions[table], values)
			}
		}
		return extensions, nil
	})
}

// WithoutSecrets returns a copy that may be stored in a file. It omits the rows of mysql.servers (CREATE SERVER), which
// contain passwords.
func (e Extensions) WithoutSecrets() Extensions {
	public := maps.Clone(e)
	delete(public, serversTable)
	return public
}

// InitFileSQL returns the contents of an init_file that restores a server's plugins, loadable functions and other
// extensions on its clone. The script replaces the rows of their tables in the mysql schema with those in e. Loadable
// functions are only added, never removed. The script has one statement per line, and writes nothing to the binary log.
func (e Extensions) InitFileSQL() string {
	var script strings.Builder
	script.WriteString("SET SESSION sql_log_bin = 0;\n")
	for _, table := range slices.Sorted(maps.Keys(e)) {
		insert := "INSERT INTO"
		if table == functionTable {
			insert = "INSERT IGNORE INTO" // keep the loadable functions that the clone has from the primary
		} else {
			fmt.Fprintf(&script, "DELETE FROM mysql.%s;\n", quote.Identifier(table))
		}

		for _, r := range e[table] {
			var columns, values []string
			for _, column := range slices.Sorted(maps.Keys(r)) {
				columns = append(columns, quote.Identifier(column))
				values = append(values, hexText(r[column]))
			}
			fmt.Fprintf(&script, "%s mysql.%s (%s) VALUES (%s);\n",
				insert, quote.Identifier(table), strings.Join(columns, ", "), strings.Join(values, ", "))
		}
	}
	return script.String()
}

// PluginLoadOptions returns a mysqld option --plugin-load-add for each plugin in e. The options are for a server whose
// mysql.plugin table does not list these plugins yet. If its option files set a plugin's variables, the server needs
// that plugin to start.
func (e Extensions) PluginLoadOptions() []string {
	var options []string
	for _, plugin := range e[pluginTable] {
		options = append(options, "--plugin-load-add="+plugin["name"]+"="+plugin["dl"])
	}
	return options
}

// extensionLabels tells how a message names a row of each table: by a noun and the value of one column.
var extensionLabels = map[string]struct{ noun, nameColumn string }{
	pluginTable:          {"plugin", "name"},
	componentTable:       {"component", "component_urn"},
	functionTable:        {"function", "name"},
	serversTable:         {"foreign server", "Server_name"},
	failoverSourcesTable: {"failover source", "Host"},
}

// Compare compares a server's plugins, loadable functions and other extensions (e) with those of its clone, one table
// of the mysql schema at a time. The result kept names the extensions in the tables that match, such as "plugin
// auth_socket". The result differing names the other tables, such as "mysql.plugin". Additional loadable functions in
// the clone do not count as a difference.
func (e Extensions) Compare(clone Extensions) (kept, differing []string) {
	for _, table := range slices.Sorted(maps.Keys(e)) {
		want, got := sortedRowTexts(e[table]), sortedRowTexts(clone[table])
		if table == functionTable {
			got = slices.DeleteFunc(got, func(row string) bool { return !slices.Contains(want, row) })
		}
		if !slices.Equal(want, got) {
			differing = append(differing, "mysql."+table)
			continue
		}

		label := extensionLabels[table]
		for _, r := range e[table] {
			kept = append(kept, label.noun+" "+r[label.nameColumn])
		}
	}
	return slices.Sorted(slices.Values(kept)), differing
}

// sortedRowTexts returns each row as a string, in sorted order. Two tables can then be compared regardless of the order
// of their rows.
func sortedRowTexts(rows []ExtensionRow) []string {
	var texts []string
	for _, r := range rows {
		texts = append(texts, fmt.Sprint(r)) // fmt sorts a map's keys
	}
	return slices.Sorted(slices.Values(texts))
}
