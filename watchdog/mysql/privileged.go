package mysql

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"resilver/watchdog/model"
)

// remoteUsers are the user names of the clients that are connected over TCP. The process list does
// not show which of several accounts with one name a client uses, so all of them count.
const remoteUsers = `SELECT USER FROM information_schema.PROCESSLIST ` + clients + ` AND HOST LIKE '%:%'`

// bypassesReadOnly tests the privilege bits of the row p of mysql.global_priv: bit 33 is READ_ONLY
// ADMIN, and bit 15 is SUPER, which implies it for a row that was last changed before MariaDB 10.11.
// USER_PRIVILEGES would be simpler, but it omits roles and does not escape quotes in names.
const bypassesReadOnly = `CAST(JSON_VALUE(p.Priv, '$.access') AS UNSIGNED) & (1 << 33 | IF(COALESCE(JSON_VALUE(p.Priv, '$.version_id'), 0) < 101100, 1 << 15, 0))`

const isConnected = `Host <> '' AND BINARY User IN (SELECT BINARY USER FROM (` + remoteUsers + `) AS connected)`

const directBypassers = `SELECT CONCAT(QUOTE(User), '@', QUOTE(Host)) AS account, '' AS role FROM mysql.global_priv p
	WHERE ` + isConnected + ` AND ` + bypassesReadOnly

// roleBypassers follows every role that an account may activate, including nested roles and PUBLIC.
const roleBypassers = `WITH RECURSIVE
	accounts AS (SELECT User, Host FROM mysql.global_priv WHERE ` + isConnected + `),
	reachable AS (
		SELECT a.User, a.Host, m.Role FROM accounts a JOIN mysql.roles_mapping m ON m.User = a.User AND m.Host = a.Host
		UNION SELECT User, Host, 'PUBLIC' FROM accounts
		UNION SELECT g.User, g.Host, m.Role FROM reachable g JOIN mysql.roles_mapping m ON m.User = g.Role AND m.Host = '')
	SELECT CONCAT(QUOTE(g.User), '@', QUOTE(g.Host)) AS account, IF(g.Role = 'PUBLIC', 'PUBLIC', QUOTE(g.Role)) AS role
	FROM reachable g JOIN mysql.global_priv p ON p.User = g.Role AND p.Host = ''
	WHERE ` + bypassesReadOnly

// readOnlyBypassers notes the connected MariaDB accounts that can write despite read_only.
func (ss *session) readOnlyBypassers(ctx context.Context, d *model.PrimarySettings) error {
	for _, query := range []string{directBypassers, roleBypassers} {
		rows, err := ss.query(ctx, "list connected accounts that bypass read_only", query)
		for _, r := range rows {
			account, role := r.text("account"), r.text("role")
			d.Grantees = append(d.Grantees, cmp.Or(role, account))
			if role != "" {
				account += " via role " + role
			}
			d.Privileged = append(d.Privileged, account)
		}
		if err = errors.Join(err, rows.err()); err != nil {
			return err
		}
	}
	slices.Sort(d.Privileged)
	return nil
}
