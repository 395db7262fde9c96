package mysql

import (
	"context"
	"fmt"
)

// MissingForDonor returns one message for each thing that prevents cloning this server through account@localhost. The
// account is an [AccountClone] on MySQL and an [AccountBackup] on MariaDB, and uses socket authentication. Only a login
// would show whether it accepts the right operating system user, so that is not checked.
func (s *Server) MissingForDonor(ctx context.Context, account string) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) { return ss.version.missingForDonor(ctx, ss, account) })
}

// missingForDonor returns one message for each thing that prevents cloning this server: an inactive clone or
// auth_socket plugin, or an account that is missing, uses another plugin, is locked or lacks BACKUP_ADMIN.
func (mySQL) missingForDonor(ctx context.Context, ss *session, account string) ([]string, error) {
	plugins, err := ss.activePlugins(ctx)
	if err != nil {
		return nil, err
	}
	r, err := ss.queryRow(ctx, "look for the donor's account", `SELECT
		(SELECT plugin FROM mysql.user WHERE User = ? AND Host = 'localhost') AS plugin,
		(SELECT account_locked = 'Y' FROM mysql.user WHERE User = ? AND Host = 'localhost') AS locked,
		(SELECT COUNT(*) FROM mysql.global_grants WHERE USER = ? AND HOST = 'localhost' AND PRIV = 'BACKUP_ADMIN') AS allowed`,
		account, account, account)
	if err != nil {
		return nil, err
	}

	var missing []string
	if !hasPlugin(plugins, "clone") {
		missing = append(missing, "the clone plugin is not active: plugin_load_add=mysql_clone.so")
	}
	if !hasPlugin(plugins, "auth_socket") {
		missing = append(missing, "the auth_socket plugin is not active: plugin_load_add=auth_socket.so")
	}

	plugin := r.text("plugin")
	switch {
	case r.isNull("plugin"):
		missing = append(missing, fmt.Sprintf("the account %s@localhost does not exist: see resilver grants", account))
	case plugin != "auth_socket":
		missing = append(missing, fmt.Sprintf("the account %s@localhost is identified by %s, not by auth_socket", account, plugin))
	case r.yes("locked"):
		missing = append(missing, fmt.Sprintf("the account %s@localhost is locked: ALTER USER … ACCOUNT UNLOCK", account))
	case !r.yes("allowed"):
		missing = append(missing, fmt.Sprintf("the account %s@localhost lacks BACKUP_ADMIN", account))
	}
	return missing, r.err()
}

// backupPrivilegeBits lists the privileges that mariadb-backup --slave-info needs, with their bits in mysql.global_priv
// (from privilege.h, unchanged since 10.5). In tests the tool noticed that one of the last two was missing only after it
// had copied everything.
var backupPrivilegeBits = []struct {
	name string
	bit  uint
}{
	{"RELOAD", 6},
	{"PROCESS", 8},
	{"BINLOG MONITOR", 20},
	{"SLAVE MONITOR", 38},
}

// missingForDonor returns one message for each thing that prevents mariadb-backup from copying this server: an account
// that is missing, does not use unix_socket or lacks a privilege, or a global row limit that is too low.
func (mariaDB) missingForDonor(ctx context.Context, ss *session, account string) ([]string, error) {
	rows, err := ss.query(ctx, "look for the donor's account", `SELECT CAST(JSON_VALUE(Priv, '$.access') AS UNSIGNED) AS access,
		Priv LIKE '%"unix_socket"%' AS socket FROM mysql.global_priv WHERE User = ? AND Host = 'localhost'`, account)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return []string{fmt.Sprintf("the account %s@localhost does not exist: see resilver grants", account)}, nil
	}

	var missing []string
	if !rows[0].yes("socket") {
		missing = append(missing, fmt.Sprintf("the account %s@localhost is not identified by unix_socket", account))
	}
	access := rows[0].unsigned("access")
	for _, privilege := range backupPrivilegeBits {
		if access&(1<<privilege.bit) == 0 {
			missing = append(missing, fmt.Sprintf("the account %s@localhost lacks %s", account, privilege.name))
		}
	}
	if rows[0].err() != nil {
		return nil, rows[0].err()
	}

	limits, err := ss.describeLowRowLimits(ctx)
	return append(missing, limits...), err
}

// backupMinRows is a row limit that lets mariadb-backup read SHOW VARIABLES. Below it, the tool fails or crashes, and it
// has no option to change its session's variables.
const backupMinRows = 1000

// describeLowRowLimits returns one message each for the global sql_select_limit and max_join_size, if the value is so
// low that mariadb-backup would fail.
func (ss *session) describeLowRowLimits(ctx context.Context) (problems []string, err error) {
	r, err := ss.queryRow(ctx, "read the row limits",
		"SELECT @@GLOBAL.sql_select_limit AS sql_select_limit, @@GLOBAL.max_join_size AS max_join_size")
	if err != nil {
		return nil, err
	}

	for _, name := range []string{"sql_select_limit", "max_join_size"} {
		if limit := r.unsigned(name); limit < backupMinRows {
			problems = append(problems, fmt.Sprintf(
				"mariadb-backup fails with %s=%d: run `SET GLOBAL %s=%d`, and correct the option file",
				name, limit, name, backupMinRows))
		}
	}
	return problems, r.err()
}
