package mysql

import (
	"context"
	"database/sql"
)

// A new session takes its variables from the server's global values, which operators choose for their applications.
// This file overrides those that change a statement's result or make it fail. Variables that only affect speed or
// logging stay as the operator has set them, and so does gtid_domain_id.

// commonSettings returns the variables that all supported servers have. The driver sets them before any other statement.
func commonSettings() map[string]string {
	const unlimited = "18446744073709551615"
	return map[string]string{
		"sql_log_bin": "0",

		// The same syntax and text everywhere.
		"sql_mode":              "''",
		"sql_quote_show_create": "1",
		"sql_auto_is_null":      "0",
		"time_zone":             "'+00:00'",
		"lc_messages":           "'en_US'",

		// Statements may read or change any number of rows.
		"sql_select_limit": unlimited,
		"max_join_size":    unlimited,
		"sql_safe_updates": "0",

		"autocommit":           "1",
		"completion_type":      "'NO_CHAIN'",
		"foreign_key_checks":   "1",
		"unique_checks":        "1",
		"low_priority_updates": "0",

		// Statements have their own deadlines, and a session may be idle while it holds a lock or a snapshot.
		"lock_wait_timeout":        "60",
		"innodb_lock_wait_timeout": "50",
		"wait_timeout":             "28800",
		"net_read_timeout":         "30",
		"net_write_timeout":        "60",
	}
}

// sessionSettings returns the statement that sets the session variables that only MySQL has.
func (mySQL) sessionSettings() string {
	return "SET SESSION max_execution_time = 0, cte_max_recursion_depth = 1000"
}

// sessionSettings returns the statement that sets the session variables that only MariaDB has.
func (mariaDB) sessionSettings() string {
	return "SET SESSION max_statement_time = 0, max_recursive_iterations = 1000, max_session_mem_used = 9223372036854775807, " +
		"idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0, idle_write_transaction_timeout = 0, " +
		"query_cache_type = 0, old_passwords = 0, system_versioning_asof = DEFAULT"
}

// configureSession sets the engine's own session variables, the character set and the isolation level on a new
// connection. The character set needs its own statement, because the server may ignore the one in the handshake. So
// does the isolation level, because MySQL and MariaDB name its variable differently.
func configureSession(ctx context.Context, conn *sql.Conn, engine dialect) error {
	for _, text := range []string{
		engine.sessionSettings(),
		"SET NAMES utf8mb4 COLLATE utf8mb4_general_ci",
		"SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ WRITE",
	} {
		if _, err := conn.ExecContext(ctx, text); err != nil {
			return wrapError("configure the session", err)
		}
	}
	return nil
}
