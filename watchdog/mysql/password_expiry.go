package mysql

import (
	"context"
	"slices"
	"time"

	"resilver/config/quote"
)

// neverExpires exempts an account from default_password_lifetime. Nothing renews resilver's passwords on a schedule,
// so a policy would lock out all sidecars and replicas on the same day.
const neverExpires = " PASSWORD EXPIRE NEVER"

// PasswordExpiry is an account that has a password and lacks PASSWORD EXPIRE NEVER.
type PasswordExpiry struct {
	User string
	Host string
	// At is when the password expires or has expired. It is zero while the server sets no lifetime.
	At time.Time
}

// String returns user@host.
func (e PasswordExpiry) String() string { return e.User + "@" + e.Host }

// NeverExpireSQL returns the statement that sets PASSWORD EXPIRE NEVER for the account. That works even after the
// password's lifetime has ended. The statement is safe to replicate to a server that lacks the account.
func (e PasswordExpiry) NeverExpireSQL() string {
	return "ALTER USER IF EXISTS " + quote.Literal(e.User) + "@" + quote.Literal(e.Host) + neverExpires
}

// mysqlLifetimes lists the accounts with their lifetimes in days: 0 is unlimited, and -1 is the server's default.
// Logins by socket authentication never expire (seen on MySQL 9.7, MariaDB 10.11 and 11.8).
const mysqlLifetimes = `SELECT User AS name, Host AS host, IFNULL(password_lifetime, -1) AS days,
		IFNULL(UNIX_TIMESTAMP(password_last_changed), 0) AS changed, @@GLOBAL.default_password_lifetime AS fallback
		FROM mysql.user WHERE User <> '' AND plugin IN ('caching_sha2_password', 'sha256_password', 'mysql_native_password') ORDER BY 1, 2`

// mariadbLifetimes is the same for MariaDB.
const mariadbLifetimes = `SELECT User AS name, Host AS host, IFNULL(JSON_VALUE(Priv, '$.password_lifetime'), -1) AS days,
		IFNULL(JSON_VALUE(Priv, '$.password_last_changed'), 0) AS changed, @@GLOBAL.default_password_lifetime AS fallback
		FROM mysql.global_priv WHERE User <> '' AND IFNULL(JSON_VALUE(Priv, '$.plugin'), '') <> 'unix_socket' ORDER BY 1, 2`

// PasswordExpiries returns when the passwords of the accounts with these user names expire, at any host. It omits
// accounts that are set never to expire. An account that uses the server's default lifetime is always included, with a
// zero time if that default is unlimited.
func (s *Server) PasswordExpiries(ctx context.Context, users ...string) ([]PasswordExpiry, error) {
	return inSession(ctx, s, func(ss *session) ([]PasswordExpiry, error) {
		text := mysqlLifetimes
		if ss.version.flavor == flavorMariaDB {
			text = mariadbLifetimes
		}
		rows, err := ss.query(ctx, "read password lifetimes", text)
		if err != nil {
			return nil, err
		}

		var accounts []PasswordExpiry
		for _, r := range rows {
			days := r.int("days")
			if days == 0 || !slices.Contains(users, r.text("name")) {
				continue
			}
			if days < 0 {
				days = r.int("fallback")
			}

			account := PasswordExpiry{User: r.text("name"), Host: r.text("host")}
			if days > 0 {
				account.At = time.Unix(int64(r.int("changed")), 0).UTC().AddDate(0, 0, int(days))
			}
			accounts = append(accounts, account)
		}
		return accounts, rows.err()
	})
}
