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

// ReadMaintenanceLogin reads the login for the server at socket from a debian.cnf; an empty socket matches any server.
// It returns the zero value if the file is missing, has no password or is for another server on this host. It does so
// too if the file names another account, such as root, because that account's password belongs to the whole cluster.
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

// resolvePath follows the symbolic links, such as /var/run, in the part of path that exists. A stopped server has no
// socket, and systemd also removes its directory.
func resolvePath(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolvePath(parent), filepath.Base(path))
	}
	return path
}

// IsZero reports whether the host has no maintenance login.
func (l MaintenanceLogin) IsZero() bool { return l.Password.IsZero() }

// Owns reports whether the object is the login's account. That account belongs to the server package, and is not user
// data.
func (l MaintenanceLogin) Owns(object Object) bool {
	return !l.IsZero() && object.Key() == "account "+MaintenanceAccount
}

// Statements returns SQL for one session that sets the account's password without creating a GTID. The account keeps
// its privileges and its lock. A missing one is not created, because an operator may have dropped it on purpose.
func (l MaintenanceLogin) Statements(flavor string) []string {
	return AllowPasswordHashes([]string{"SET SESSION sql_log_bin = 0", "ALTER USER IF EXISTS " + l.definition(flavor)})
}

// definition returns the account and its IDENTIFIED clause, which contains only a hash. That keeps the password out of
// files and logs, and exempts it from password validation, which rejects the packages' passwords for their lack of
// special characters.
func (l MaintenanceLogin) definition(flavor string) string {
	if flavor == flavorMariaDB {
		return maintenanceSQL + identifiedByHash + quote.Literal(nativePasswordHash(l.Password))
	}
	return maintenanceSQL + " IDENTIFIED WITH caching_sha2_password AS " + quote.Literal(cachingSHA2Hash(l.Password))
}

// RepairStatements returns SQL with which an operator sets the maintenance account's password on a live server, without
// creating a GTID. The server may be a read-only replica. The SQL also unlocks the account or, if it is missing,
// creates it with all privileges as the packages do. On MySQL it turns super_read_only off meanwhile. read_only is not
// changed, so applications still cannot write.
func (l MaintenanceLogin) RepairStatements(flavor string) []string {
	const exists = "EXISTS(SELECT 1 FROM mysql.user WHERE User = '" + maintenanceUser + "' AND Host = 'localhost')"
	statements := AllowPasswordHashes(slices.Concat(
		[]string{"SET SESSION sql_log_bin = 0", "SET @e = " + exists},
		createOrAlterUser(l.definition(flavor)),
		[]string{
			// A script has no IF statement. After a failed CREATE, MariaDB's GRANT could create the account without a password.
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
	conf.Params = nil // they need privileges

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
