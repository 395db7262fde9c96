package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/config/quote"
	"resilver/config/secret"
)

// ReplicationHosts returns the host parts of the accounts with this user name that may replicate.
func (s *Server) ReplicationHosts(ctx context.Context, user string) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		rows, err := ss.query(ctx, "read the replication account",
			"SELECT Host AS name FROM mysql.user WHERE User = ? AND Repl_slave_priv = 'Y' ORDER BY 1", user)
		if err != nil {
			return nil, err
		}

		var hosts []string
		for _, r := range rows {
			hosts = append(hosts, r.text("name"))
		}
		return hosts, rows.err()
	})
}

// CreateReplicationAccounts creates an account with REPLICATION SLAVE for each host, and writes that to the binary
// log. It needs an administrator's login, and also works on a read-only server. The caller must therefore know that
// this server is the primary, or is about to become the first one.
func (s *Server) CreateReplicationAccounts(ctx context.Context, user string, password secret.Secret, hosts []string) (err error) {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // no other caller may get a session that writes to the binary log

	restore, err := ss.suspendSuperReadOnly(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, restore()) }()

	if err := ss.logAccountChanges(ctx); err != nil {
		return err
	}

	for _, host := range hosts {
		account := quote.Literal(user) + "@" + quote.Literal(host)
		statements := createOrAlterUserSQL(account + IdentifiedClause(ss.version.flavor, password) + neverExpires)
		statements = append(statements, "GRANT REPLICATION SLAVE ON *.* TO "+account)
		for _, text := range statements {
			if err := ss.execAccountStatement(ctx, "create the account "+user+"@"+host, text); err != nil {
				return redactPassword(err, password)
			}
		}
	}
	return nil
}

// logAccountChanges makes the session's account statements reach the binary log. With binlog_do_db, MariaDB logs them
// only if one of those schemas is the default schema. MySQL also logs them if there is none.
func (ss *session) logAccountChanges(ctx context.Context) error {
	err := ss.exec(ctx, changeTimeout, "enable sql_log_bin", "SET SESSION sql_log_bin = 1")
	if err != nil || ss.version.flavor != flavorMariaDB {
		return err
	}

	filters, err := ss.binlogFilters(ctx)
	if err != nil || len(filters.Do) == 0 {
		return err
	}
	schemas, err := ss.listSchemas(ctx)
	if err != nil {
		return err
	}

	i := slices.IndexFunc(filters.Do, func(schema string) bool { return slices.Contains(schemas, schema) })
	if i < 0 {
		return fmt.Errorf("cannot write an account to the binary log, because no schema of binlog_do_db exists: run CREATE DATABASE %s on the primary, then retry",
			quote.Identifier(filters.Do[0]))
	}
	return ss.exec(ctx, changeTimeout, "select a logged schema", "USE "+quote.Identifier(filters.Do[i]))
}
