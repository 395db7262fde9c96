package mysql

import (
	"context"
	"errors"

	"resilver/config/quote"
	"resilver/config/secret"
)

// ReplicationHosts returns the host parts of the accounts with this user name that may replicate.
func (s *Server) ReplicationHosts(ctx context.Context, user string) ([]string, error) {
	return in(ctx, s, func(ss *session) ([]string, error) {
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

	restore, err := ss.openForRoot(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, restore()) }()

	if err := ss.exec(ctx, changeTimeout, "enable sql_log_bin", "SET SESSION sql_log_bin = 1"); err != nil {
		return err
	}

	for _, host := range hosts {
		account := quote.Literal(user) + "@" + quote.Literal(host)
		identified := account + IdentifiedClause(ss.version.flavor, password)
		statements := []string{
			"CREATE USER IF NOT EXISTS " + identified,
			"ALTER USER " + identified,
			"GRANT REPLICATION SLAVE ON *.* TO " + account,
		}
		for _, text := range statements {
			if err := ss.identifies(ctx, "create the account "+user+"@"+host, text); err != nil {
				return scrub(err, password)
			}
		}
	}
	return nil
}
