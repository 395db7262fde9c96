package mysql

import (
	"strings"

	"resilver/config/secret"
)

// ReaderUser is the account with which an operator reads a restored backup.
const ReaderUser = "resilver_reader"

// ReaderAccountSQL returns an init_file that sets a server read-only, and lets [ReaderUser] read and dump everything.
//
// The account exists only in the server's memory, because the script deletes its rows without reloading the grant
// tables. It therefore does not stay in the data, even if the server is killed.
func ReaderAccountSQL(flavor string, password secret.Secret) secret.Secret {
	const (
		account = "'" + ReaderUser + "'@'localhost'"
		itsRows = " WHERE User = '" + ReaderUser + "' AND Host = 'localhost'"
		reading = "SELECT, SHOW VIEW, EXECUTE, TRIGGER, EVENT, LOCK TABLES, PROCESS"
	)
	statements := []string{"DROP USER IF EXISTS " + account, "CREATE USER " + account + identifiedByHashClause(flavor, password) + neverExpires}

	// The last privilege is for sql_log_bin, which every session of a Server sets.
	if flavor == flavorMariaDB {
		statements = append(statements, "GRANT "+reading+", BINLOG ADMIN ON *.* TO "+account,
			"DELETE FROM mysql.global_priv"+itsRows, "SET GLOBAL read_only = ON")
	} else {
		statements = append(statements, "GRANT "+reading+", SESSION_VARIABLES_ADMIN ON *.* TO "+account,
			"DELETE FROM mysql.user"+itsRows, "DELETE FROM mysql.global_grants"+itsRows, "SET GLOBAL super_read_only = ON")
	}
	return secret.New(strings.Join(AllowPasswordHashes(statements), ";\n") + ";\n")
}
