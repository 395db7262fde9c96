package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// KeyStore returns the name of the plugin or component from which the server gets its keys for encryption at rest, or ""
// if it has none.
func (s *Server) KeyStore(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		names, err := ss.keyringComponents(ctx)
		if err != nil {
			return "", err
		}

		plugins, err := ss.activePlugins(ctx)
		for _, p := range plugins {
			if p.kind == "KEYRING" || p.kind == "ENCRYPTION" { // on MySQL and on MariaDB
				names = append(names, p.name)
			}
		}
		return strings.Join(names, ", "), err
	})
}

// keyringComponents returns the names of the loaded keyring components. Only MySQL has components.
func (ss *session) keyringComponents(ctx context.Context) ([]string, error) {
	if ss.version.flavor != flavorMySQL {
		return nil, nil
	}
	return ss.queryNames(ctx, "look for a key store",
		"SELECT STATUS_VALUE AS name FROM performance_schema.keyring_component_status WHERE STATUS_KEY = 'Component_name'")
}

// ErrUnreadable means that a server cannot read one of its tables.
var ErrUnreadable = errors.New("unreadable")

// ErrnoNoMasterKey is ER_CANNOT_FIND_KEY_IN_KEYRING. MySQL also reports it if it cannot add a key to its keyring.
const ErrnoNoMasterKey = 3185

// errnoTablespaceDiscarded is ER_TABLESPACE_DISCARDED. Such a table has no file, and so nothing to decrypt.
const errnoTablespaceDiscarded = 1814

// CheckTablesReadable reads one row from every InnoDB and Aria table, and from each of its partitions. It returns
// ErrUnreadable, with the name of the first table that cannot be read.
//
// A server starts even if it lacks the key to an encrypted table, and notices only when the table is read. Unencrypted
// tables are read too, because a server without a key store cannot tell which tables are encrypted.
func (s *Server) CheckTablesReadable(ctx context.Context) error {
	ss, err := s.sessionWithCurrentGrants(ctx)
	if err != nil {
		return err
	}
	defer ss.release()
	if err := ss.requirePrivilege(ctx, checksumGrant.privileges); err != nil {
		return fmt.Errorf("read the encrypted tables: %w", err)
	}

	var tables []model.TableName
	err = ss.queryEach(ctx, slowTimeout, "list tables", `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name FROM information_schema.TABLES
		WHERE ENGINE IN ('InnoDB', 'Aria') AND TABLE_SCHEMA NOT IN ('performance_schema', 'information_schema')`, func(r *row) {
		tables = append(tables, model.TableName{Schema: r.text("db"), Table: r.text("name")})
	})
	if err != nil {
		return err
	}

	for _, table := range tables {
		err := ss.readEachPartition(ctx, table)
		switch {
		case err == nil, errno(err) == errnoTablespaceDiscarded:
		case errno(err) == 0, errors.Is(err, ErrDenied): // the failure says nothing about the table
			return err
		default:
			// The server's message is left out. For a wrong key, MariaDB's advises dropping the table.
			return fmt.Errorf("table %s.%s%s is %w (server error %d)", table.Schema, table.Table, ss.describeKey(ctx, table), ErrUnreadable, errno(err))
		}
	}
	return nil
}

// WhyCannotReadTables returns the privilege that the account lacks for [Server.CheckTablesReadable], as a message. It
// returns "" if the account has it.
func (s *Server) WhyCannotReadTables(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		statements, err := ss.missingGrantStatements(ctx, []grant{checksumGrant})
		if len(statements) == 0 {
			return "", err
		}
		return "the sidecar's account may not read the encrypted tables of a clone: on the primary, run " + strings.Join(statements, "; "), err
	})
}

// readEachPartition reads one row of a table, and then one of each partition. On MariaDB, each can have its own key.
func (ss *session) readEachPartition(ctx context.Context, table model.TableName) error {
	readRow := func(partitionClause string) error {
		// Without indexes, because Aria stores them in a file of their own.
		query := "SELECT 1 FROM " + quote.Identifier(table.Schema) + "." + quote.Identifier(table.Table) + partitionClause + " USE INDEX () LIMIT 1"
		_, err := ss.queryWithin(ctx, slowTimeout, "read a row", query)
		return err
	}
	if err := readRow(""); err != nil {
		return err
	}

	partitions, err := ss.queryWithin(ctx, slowTimeout, "list partitions", `SELECT COALESCE(SUBPARTITION_NAME, PARTITION_NAME) AS name
		FROM information_schema.PARTITIONS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND PARTITION_NAME IS NOT NULL`, table.Schema, table.Table)
	if err != nil {
		return err
	}
	for _, partition := range partitions {
		if err := readRow(" PARTITION (" + quote.Identifier(partition.text("name")) + ")"); err != nil {
			return err
		}
	}
	return partitions.err()
}

// describeKey returns a note such as " (key ID 2)" for an encrypted InnoDB table of MariaDB. It returns "" if the key is
// unknown, which includes a table whose name InnoDB has to encode.
func (ss *session) describeKey(ctx context.Context, table model.TableName) string {
	if ss.version.flavor != flavorMariaDB {
		return ""
	}
	rows, err := ss.queryWithin(ctx, slowTimeout, "look for a table's key", `SELECT DISTINCT CURRENT_KEY_ID AS id
		FROM information_schema.INNODB_TABLESPACES_ENCRYPTION WHERE ENCRYPTION_SCHEME <> 0 AND SUBSTRING_INDEX(NAME, '#', 1) = ? ORDER BY 1`,
		table.Schema+"/"+table.Table)
	if err != nil || len(rows) == 0 {
		return ""
	}

	var ids []string
	for _, r := range rows {
		ids = append(ids, r.text("id"))
	}
	return " (key ID " + strings.Join(ids, " or ") + ")"
}

// RotateMasterKey makes MySQL create its next InnoDB master key, which may be its first. It writes no binary log, and
// works on a read-only server.
func (s *Server) RotateMasterKey(ctx context.Context) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.release()

	restore, err := ss.suspendSuperReadOnly(ctx)
	if err != nil {
		return err
	}
	err = ss.exec(ctx, slowTimeout, "create a master key", "ALTER INSTANCE ROTATE INNODB MASTER KEY")
	return errors.Join(err, restore())
}

// KeyNames returns the names of the keys that MySQL has loaded from its keyring.
func (s *Server) KeyNames(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		return ss.queryNames(ctx, "list keys", "SELECT KEY_ID AS name FROM performance_schema.keyring_keys")
	})
}

// MissingBinlogDumpGrants returns the GRANT statements that the account needs to read encrypted binary logs.
func (s *Server) MissingBinlogDumpGrants(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) { return ss.missingGrantStatements(ctx, []grant{binlogDumpGrant}) })
}

// ReloadKeyring makes MySQL's keyring component read its configuration and its keys again.
func (s *Server) ReloadKeyring(ctx context.Context) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.release()
	return ss.exec(ctx, s.opts.Timeout, "reload the keyring", "ALTER INSTANCE RELOAD KEYRING")
}
