package mysql

import (
	"maps"
	"testing"
)

// unusualDefaults returns global values that operators choose, and that would break the sidecar's statements.
func unusualDefaults(n *node) map[string]string {
	defaults := map[string]string{
		"sql_safe_updates": "1", "sql_select_limit": "1", "max_join_size": "1", "sql_auto_is_null": "1",
		"sql_quote_show_create": "0", "sql_mode": "'ANSI,NO_BACKSLASH_ESCAPES'", "time_zone": "'+05:00'", "lc_messages": "'de_DE'",
		"autocommit": "0", "completion_type": "'RELEASE'", "foreign_key_checks": "0", "unique_checks": "0", "low_priority_updates": "1",
		"lock_wait_timeout": "1", "innodb_lock_wait_timeout": "1", "wait_timeout": "1", "net_read_timeout": "1", "net_write_timeout": "1",
	}
	if n.isMariaDB {
		maps.Copy(defaults, map[string]string{
			"tx_isolation": "'SERIALIZABLE'", "tx_read_only": "1", "max_statement_time": "5", "max_recursive_iterations": "0",
			"idle_transaction_timeout": "1", "idle_readonly_transaction_timeout": "1", "idle_write_transaction_timeout": "1",
			"max_session_mem_used": "1048576", "old_passwords": "1", "system_versioning_asof": "'2001-01-01 00:00:00'",
		})
	} else {
		maps.Copy(defaults, map[string]string{
			"transaction_isolation": "'SERIALIZABLE'", "transaction_read_only": "1", "max_execution_time": "5000", "cte_max_recursion_depth": "0",
		})
	}
	return defaults
}

// setGlobals changes global variables that have their defaults. It keeps one session, which the new values do not affect.
func setGlobals(t *testing.T, n *node, values map[string]string) (restore func()) {
	t.Helper()
	conn, err := n.root.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	run := func(statement string) {
		if _, err := conn.ExecContext(t.Context(), statement); err != nil {
			t.Errorf("%s: %v", statement, err)
		}
	}

	for name, value := range values {
		run("SET GLOBAL " + name + " = " + value)
	}
	return func() {
		for name := range values {
			run("SET GLOBAL " + name + " = DEFAULT")
		}
		_ = conn.Close()
	}
}

// newSessionSees returns the variables of a new session of the sidecar's account, and how many objects it lists.
func newSessionSees(t *testing.T, n *node) (variables map[string]string, objects int) {
	t.Helper()
	server := openServer(t, n.server.opts)
	if obs := server.Observe(t.Context()); !obs.Reachable || len(obs.Unread) > 0 {
		t.Fatalf("the probe fails: %s %v", obs.Err, obs.Unread)
	}

	list, err := server.Objects(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	rows, err := inSession(t.Context(), server, func(ss *session) (resultSet, error) {
		return ss.query(t.Context(), "read the variables", "SHOW SESSION VARIABLES")
	})
	if err != nil {
		t.Fatal(err)
	}
	variables = map[string]string{}
	for _, r := range rows {
		variables[r.text("Variable_name")] = r.text("Value")
	}
	return variables, len(list)
}

func TestSessionsIgnoreTheServersDefaults(t *testing.T) {
	for name, p := range map[string]*pair{"mariadb": mariaPair(t), "mysql": &lab.pair} {
		t.Run(name, func(t *testing.T) {
			p.waitHealthy(t)
			usual, usualObjects := newSessionSees(t, p.replica)

			defaults := unusualDefaults(p.replica)
			defer setGlobals(t, p.replica, defaults)()
			got, objects := newSessionSees(t, p.replica)

			for variable := range defaults {
				if want, exists := usual[variable]; !exists || got[variable] != want {
					t.Errorf("%s is %q, want %q", variable, got[variable], want)
				}
			}
			if objects != usualObjects {
				t.Errorf("the sidecar sees %d of %d objects", objects, usualObjects)
			}
		})
	}
}
