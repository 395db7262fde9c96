package mysql

import (
	"context"
	"crypto/rand"
	"database/sql/driver"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"resilver/config/quote"
	"resilver/config/secret"
)

const (
	// DebianConfig is where the server packages of Debian and Ubuntu store their maintenance login.
	DebianConfig = "/etc/mysql/debian.cnf"
	// MaintenanceAccount names the account of that login in messages.
	MaintenanceAccount = maintenanceUser + "@localhost"

	maintenanceUser = "debian-sys-maint"
	maintenanceSQL  = "'" + maintenanceUser + "'@'localhost'"
)

// MaintenanceLogin is the login with which logrotate and package scripts reach the server. The package generates its
// password, so it differs on every host. The zero value means that the host has no such login.
type MaintenanceLogin struct {
	Password secret.Secret
}

// ReadMaintenanceLogin reads the password of the debian-sys-maint account from the debian.cnf at path. The socket
// argument identifies the server; if it is empty, any server matches.
//
// The result is the zero value if the file is missing, has no password, or is for another server on this host. A file
// that names another account, such as root, also gives the zero value, because that account's password belongs to the
// whole cluster.
func ReadMaintenanceLogin(path, socket string) (MaintenanceLogin, error) {
	client, err := ReadClientOptions(path)
	if errors.Is(err, fs.ErrNotExist) {
		return MaintenanceLogin{}, nil
	}
	if err != nil {
		return MaintenanceLogin{}, err
	}

	otherServer := socket != "" && client.Socket != "" && resolvePath(client.Socket) != resolvePath(socket)
	if client.User != maintenanceUser || otherServer {
		return MaintenanceLogin{}, nil
	}
	return MaintenanceLogin{Password: client.Password}, nil
}

// resolvePath resolves the symbolic links, such as /var/run, in a path that may not exist. The missing part of the path
// is kept as it is. This is needed for the socket of a stopped server: the socket file is gone, and systemd also
// removes its directory.
func resolvePath(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolvePath(parent), filepath.Base(path))
	}
	return path
}

// IsZero reports whether the login is empty, which means that this host has no password for the debian-sys-maint
// account.
func (l MaintenanceLogin) IsZero() bool { return l.Password.IsZero() }

// Owns reports whether a database object (a table, routine, account and so on) is the debian-sys-maint account. The
// Debian or Ubuntu server package creates that account, so it is not user data. The result is always false if l is
// empty, which means that this host has no password for the account.
func (l MaintenanceLogin) Owns(object Object) bool {
	return !l.IsZero() && object.Key() == "account "+MaintenanceAccount
}

// Statements returns SQL that sets the password of the debian-sys-maint account without creating a GTID. The statements
// must run in one session. The account keeps its privileges, and stays locked if it is. A missing account is not
// created, because an operator may have dropped it on purpose.
func (l MaintenanceLogin) Statements(flavor string) []string {
	return AllowPasswordHashes([]string{"SET SESSION sql_log_bin = 0", "ALTER USER IF EXISTS " + l.definition(flavor)})
}

// definition returns the debian-sys-maint account and its IDENTIFIED clause, for CREATE USER or ALTER USER. The clause
// contains only the password's hash, which keeps the password out of files and logs. A hash also bypasses password
// validation, which would reject the passwords that Debian packages generate: they have no special characters.
func (l MaintenanceLogin) definition(flavor string) string {
	return maintenanceSQL + identifiedByHashClause(flavor, l.Password)
}

// identifiedByHashClause returns the IDENTIFIED clause that sets a password by its hash, with a leading space.
func identifiedByHashClause(flavor string, password secret.Secret) string {
	if flavor == flavorMariaDB {
		return identifiedByHash + quote.Literal(nativePasswordHash(password))
	}
	return " IDENTIFIED WITH caching_sha2_password AS " + quote.Literal(cachingSHA2Hash(password))
}

// RepairStatements returns SQL with which an operator sets the password of the debian-sys-maint account on a live
// server, without creating a GTID. The SQL also unlocks the account. If the account is missing, it is created with all
// privileges, as the Debian packages create it.
//
// The server may be a read-only replica. On MySQL the SQL turns super_read_only off while it runs. read_only is not
// changed, so applications still cannot write.
func (l MaintenanceLogin) RepairStatements(flavor string) []string {
	const exists = "EXISTS(SELECT 1 FROM mysql.user WHERE User = '" + maintenanceUser + "' AND Host = 'localhost')"
	statements := AllowPasswordHashes(slices.Concat(
		[]string{"SET SESSION sql_log_bin = 0", "SET @e = " + exists},
		createOrAlterUserSQL(l.definition(flavor)),
		[]string{
			// GRANT only if the account has just been created: after a failed CREATE, MariaDB's GRANT could create it
			// without a password. An SQL script has no IF statement, so a prepared statement is used.
			"SET @g = IF(NOT @e AND " + exists + ", 'GRANT ALL ON *.* TO `" + maintenanceUser + "`@localhost WITH GRANT OPTION', 'DO 0')",
			"PREPARE g FROM @g",
			"EXECUTE g",
			"ALTER USER " + maintenanceSQL + " ACCOUNT UNLOCK",
		},
	))

	if flavor == flavorMariaDB {
		return statements
	}
	return slices.Concat(
		[]string{"SET @super_read_only = @@GLOBAL.super_read_only", "SET GLOBAL super_read_only = OFF"},
		statements,
		[]string{"SET GLOBAL super_read_only = @super_read_only"},
	)
}

// cachingSHA2Hash returns a password as caching_sha2_password stores it, with a new salt and the default 5,000 rounds.
func cachingSHA2Hash(password secret.Secret) string {
	salt := rand.Text()[:20]
	return "$A$005$" + salt + shaCrypt([]byte(password.Reveal()), []byte(salt), 5000)
}

// loginDeniedErrnos mean a wrong password or plugin, an expired password or a locked account.
var loginDeniedErrnos = []uint16{errnoAccessDenied, 1524, 1698, 1820, 1862, 3118, 3955, 4151}

// CheckMaintenanceLogin tests whether debian-sys-maint can log in over the socket with this password and run a
// statement. The error is [ErrDenied] only if the server refused the account.
func (s *Server) CheckMaintenanceLogin(ctx context.Context, login MaintenanceLogin) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	conf := driverConfig(Options{Socket: s.opts.Socket, User: maintenanceUser})
	conf.Params = nil // setting these session variables needs privileges

	conn, err := connector{s, conf}.logIn(ctx, login.Password)
	if err == nil {
		// MariaDB accepts a login with an expired password, and refuses its statements.
		_, err = conn.(driver.ExecerContext).ExecContext(ctx, "DO 0", nil)
		_ = conn.Close()
	}
	if slices.Contains(loginDeniedErrnos, errno(err)) {
		return fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return err
}
