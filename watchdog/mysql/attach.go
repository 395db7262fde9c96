package mysql

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"resilver/watchdog/sys/retry"
)

// ResetSource stops replication, and removes the configuration and the relay logs of every channel. It does nothing if
// replication is not configured.
func (s *Server) ResetSource(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		if err := ss.version.resetSource(ctx, ss); err != nil || ss.version.flavor != flavorMySQL {
			return err
		}

		// MySQL keeps its channels in InnoDB tables, so a crash would bring them back unless the redo log is synced.
		flushAtCommit, err := ss.queryScalar(ctx, "read innodb_flush_log_at_trx_commit", "SELECT @@GLOBAL.innodb_flush_log_at_trx_commit AS answer")
		if err != nil || flushAtCommit == "1" {
			return err
		}
		return ss.exec(ctx, slowTimeout, "flush the redo log", "FLUSH LOCAL ENGINE LOGS")
	})
}

// coordinatorsAwaitingPartialTransaction lists MySQL's coordinator threads that have applied everything except a
// transaction whose source disconnected while sending it.
const coordinatorsAwaitingPartialTransaction = `SELECT t.PROCESSLIST_ID AS id FROM performance_schema.replication_applier_status_by_coordinator AS c
	JOIN performance_schema.replication_connection_status AS r ON r.CHANNEL_NAME = c.CHANNEL_NAME
	JOIN performance_schema.threads AS t ON t.THREAD_ID = c.THREAD_ID
	WHERE r.SERVICE_STATE <> 'ON' AND c.PROCESSING_TRANSACTION <> '' AND GTID_SUBSET(r.RECEIVED_TRANSACTION_SET, @@GLOBAL.gtid_executed)`

// stopReplica stops both threads of all channels.
//
// MySQL's STOP REPLICA waits a minute for the rest of a partially received transaction before it rolls that back (seen
// on 9.7). The applier rolls back at once if its coordinator thread is killed. Coordinators that wait for such a
// transaction are therefore killed first.
func (ss *session) stopReplica(ctx context.Context) error {
	if ss.version.flavor == flavorMySQL {
		// Repeat until the killed threads have exited, because a STOP REPLICA before that would make them wait the
		// minute after all. Errors are ignored, because they only cost that wait.
		_ = retry.Until(ctx, clientGracePeriod, positionPollInterval/5, func() (bool, error) {
			threads, err := ss.query(ctx, "look for a partially received transaction", coordinatorsAwaitingPartialTransaction)
			for _, thread := range threads {
				killErr := ss.exec(ctx, changeTimeout, "kill the SQL thread", "KILL CONNECTION ?", thread.int("id"))
				err = errors.Join(err, killErr)
			}
			return err != nil || len(threads) == 0, err
		})
	}

	return ss.execStop(ctx, stopTimeout, "stop replica", ss.version.syntax().stopReplica)
}

// resetSource stops replication, and removes the configuration and the relay logs of all channels.
func (mySQL) resetSource(ctx context.Context, ss *session) error {
	if err := ss.stopReplica(ctx); err != nil {
		return err
	}
	return ss.exec(ctx, slowTimeout, "reset replica", "RESET REPLICA ALL")
}

// Attach replaces any existing replication configuration with the given one, and starts replication with GTID
// positioning. Success does not mean that the replication threads keep running; the caller must check their status
// afterwards.
func (s *Server) Attach(ctx context.Context, source SourceConfig) error {
	return s.attachWithFallbackLogins(ctx, source, func(ss *session, source SourceConfig) error {
		if err := ss.configureSource(ctx, source); err != nil {
			return err
		}
		return ss.exec(ctx, slowTimeout, "start replica", ss.version.syntax().startChannel, source.Channel)
	})
}

// ReplicateFrom replaces any existing replication configuration with the given one, and starts replication. It is meant
// for the node's live mysqld, and fails unless that is read-only; [Server.Attach] makes no such check. Replication
// continues after all transactions that the server has executed. On MariaDB that requires updating gtid_slave_pos,
// which is out of date if the server has written transactions itself.
func (s *Server) ReplicateFrom(ctx context.Context, source SourceConfig) error {
	return s.attachWithFallbackLogins(ctx, source, func(ss *session, source SourceConfig) error {
		if err := ss.requireReadOnly(ctx); err != nil {
			return err
		}
		if err := ss.configureSource(ctx, source); err != nil {
			return err
		}

		if ss.version.flavor == flavorMariaDB {
			if err := ss.setResumePosition(ctx); err != nil {
				return err
			}
		}
		return ss.exec(ctx, slowTimeout, "start replica", ss.version.syntax().startChannel, source.Channel)
	})
}

const (
	errnoParseError = 1064 // ER_PARSE_ERROR
	errnoMasterInfo = 1201 // ER_MASTER_INFO: the server cannot load a connection's metadata
)

// configureSource replaces any existing replication configuration with the given one, and leaves the replication
// threads stopped.
func (ss *session) configureSource(ctx context.Context, source SourceConfig) error {
	if source.Host == "" || source.Port <= 0 || source.User == "" {
		return errors.New("configure replication: host, port and user are required")
	}
	text, args, err := ss.version.changeSourceSQL(source)
	if err != nil {
		return wrapError("attach", err)
	}

	if err := ss.version.resetSource(ctx, ss); err != nil {
		return err
	}

	change := statement{what: "change replication source", text: text, args: args}
	err = ss.runUnlogged(ctx, change)
	if ss.version.flavor == flavorMariaDB && errno(err) == errnoMasterInfo && source.Channel == "" {
		// A crash during RESET SLAVE ALL can leave a relay-log.info that names a deleted relay log. The server
		// then lists no connection, so resetSource found nothing to reset.
		err = ss.runUnlogged(ctx, statement{what: "reset replica", text: "RESET SLAVE '' ALL"}, change)
	}
	if errno(err) == errnoParseError {
		// The server's message quotes a fragment of the statement, which may contain part of the password.
		return errors.New("change replication source: syntax error (error 1064)")
	}
	if err != nil {
		return redactPassword(err, source.Password)
	}

	return ss.setFilters(ctx, source.Channel, source.Filters)
}

// changeSourceOptions collects the options of a CHANGE REPLICATION SOURCE or CHANGE MASTER statement. Servers cannot
// prepare these statements, so the driver quotes and inserts the values of the placeholders.
type changeSourceOptions struct {
	assignments []string // such as "SOURCE_HOST = ?"
	args        []any    // the values of the placeholders
}

// add adds "option = ?" to the statement, and the value to the statement's arguments.
func (o *changeSourceOptions) add(option string, value any) {
	o.assignments = append(o.assignments, option+" = ?")
	o.args = append(o.args, value)
}

// addIfSet adds the option unless its value is empty.
func (o *changeSourceOptions) addIfSet(option, value string) {
	if value != "" {
		o.add(option, value)
	}
}

// addVerbatim adds an option whose value is SQL, such as a keyword or a number, and must not be quoted.
func (o *changeSourceOptions) addVerbatim(option, value string) {
	o.assignments = append(o.assignments, option+" = "+value)
}

// addBool adds an option with the value 1 or 0.
func (o *changeSourceOptions) addBool(option string, on bool) {
	value := "0"
	if on {
		value = "1"
	}
	o.addVerbatim(option, value)
}

// addSeconds adds a duration with three decimals, which is the server's precision. It skips a value that is not a
// number.
func (o *changeSourceOptions) addSeconds(option, value string) {
	if seconds, err := strconv.ParseFloat(value, 64); err == nil {
		o.addVerbatim(option, strconv.FormatFloat(seconds, 'f', 3, 64))
	}
}

// changeSourceSQL returns the CHANGE REPLICATION SOURCE statement for source, and its arguments.
func (d mySQL) changeSourceSQL(source SourceConfig) (string, []any, error) {
	var opts changeSourceOptions
	opts.add("SOURCE_HOST", source.Host)
	opts.add("SOURCE_PORT", source.Port)
	opts.add("SOURCE_USER", source.User)
	opts.add("SOURCE_PASSWORD", source.Password.Reveal())
	opts.addBool("SOURCE_AUTO_POSITION", true)
	opts.add("SOURCE_CONNECT_RETRY", source.ConnectRetry)
	opts.add("SOURCE_RETRY_COUNT", source.RetryCount)
	opts.addSeconds("SOURCE_HEARTBEAT_PERIOD", source.Heartbeat)
	opts.add("SOURCE_DELAY", source.Delay)
	opts.addIfSet("SOURCE_BIND", source.Bind)
	opts.addIfSet("NETWORK_NAMESPACE", source.NetworkNamespace)

	opts.addBool("SOURCE_SSL", source.TLS)
	opts.addBool("SOURCE_SSL_VERIFY_SERVER_CERT", source.TLSVerify)
	opts.addIfSet("SOURCE_SSL_CA", source.TLSCA)
	opts.addIfSet("SOURCE_SSL_CAPATH", source.TLSCAPath)
	opts.addIfSet("SOURCE_SSL_CERT", source.TLSCert)
	opts.addIfSet("SOURCE_SSL_KEY", source.TLSKey)
	opts.addIfSet("SOURCE_SSL_CIPHER", source.TLSCipher)
	opts.addIfSet("SOURCE_SSL_CRL", source.TLSCRL)
	opts.addIfSet("SOURCE_SSL_CRLPATH", source.TLSCRLPath)
	opts.addIfSet("SOURCE_TLS_VERSION", source.TLSVersion)
	if source.TLSCiphersuites != nil {
		opts.add("SOURCE_TLS_CIPHERSUITES", *source.TLSCiphersuites)
	}
	opts.addBool("GET_SOURCE_PUBLIC_KEY", source.GetSourcePublicKey)
	opts.addIfSet("SOURCE_PUBLIC_KEY_PATH", source.PublicKeyPath)

	opts.addIfSet("SOURCE_COMPRESSION_ALGORITHMS", source.Compression)
	if source.ZstdLevel > 0 {
		opts.add("SOURCE_ZSTD_COMPRESSION_LEVEL", source.ZstdLevel)
	}
	opts.addBool("SOURCE_CONNECTION_AUTO_FAILOVER", source.AutoFailover)
	if source.GTIDOnly {
		opts.addBool("GTID_ONLY", true)
	}

	if source.PrivilegeUser != "" {
		opts.assignments = append(opts.assignments, "PRIVILEGE_CHECKS_USER = ?@?")
		opts.args = append(opts.args, source.PrivilegeUser, source.PrivilegeHost)
	}
	opts.addBool("REQUIRE_ROW_FORMAT", source.RowFormatOnly)
	switch source.PrimaryKeyCheck {
	case "STREAM", "ON", "OFF", "GENERATE":
		opts.addVerbatim("REQUIRE_TABLE_PRIMARY_KEY_CHECK", source.PrimaryKeyCheck)
	}
	switch source.AnonymousGTIDs {
	case "OFF", "LOCAL":
		opts.addVerbatim("ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS", source.AnonymousGTIDs)
	default:
		opts.addIfSet("ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS", source.AnonymousGTIDs) // a UUID
	}

	text := "CHANGE REPLICATION SOURCE TO " + strings.Join(opts.assignments, ", ") + " FOR CHANNEL ?"
	return text, append(opts.args, source.Channel), nil
}
