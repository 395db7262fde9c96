package mysql

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"resilver/watchdog/sys/retry"
)

// ResetSource removes every source configuration, relay logs included. A
// server without one is left as it is.
func (s *Server) ResetSource(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error { return ss.version.resetSource(ctx, ss) })
}

// coordinatorsAwaitingPartialTransaction are MySQL's coordinators that have applied all but a transaction whose source has gone in
// the middle of it.
const coordinatorsAwaitingPartialTransaction = `SELECT t.PROCESSLIST_ID AS id FROM performance_schema.replication_applier_status_by_coordinator AS c
	JOIN performance_schema.replication_connection_status AS r ON r.CHANNEL_NAME = c.CHANNEL_NAME
	JOIN performance_schema.threads AS t ON t.THREAD_ID = c.THREAD_ID
	WHERE r.SERVICE_STATE <> 'ON' AND c.PROCESSING_TRANSACTION <> '' AND GTID_SUBSET(r.RECEIVED_TRANSACTION_SET, @@GLOBAL.gtid_executed)`

// stopReplica stops both threads of all channels. MySQL would wait a minute for the rest of such a
// transaction, and roll it back then (seen on 9.7); a coordinator that is killed does so at once.
func (ss *session) stopReplica(ctx context.Context) error {
	if ss.version.flavor == flavorMySQL {
		// Until it has ended: STOP would have it wait all the same, as it does where this fails.
		_ = retry.Until(ctx, clientGracePeriod, positionPollInterval/5, func() (bool, error) {
			rows, err := ss.query(ctx, "look for a partially received transaction", coordinatorsAwaitingPartialTransaction)
			for _, r := range rows {
				err = errors.Join(err, ss.exec(ctx, changeTimeout, "kill the SQL thread", "KILL CONNECTION ?", r.int("id")))
			}
			return err != nil || len(rows) == 0, err
		})
	}
	return ss.execStop(ctx, stopLimit, "stop replica", ss.version.syntax().stopReplica)
}

func (mySQL) resetSource(ctx context.Context, ss *session) error {
	if err := ss.stopReplica(ctx); err != nil {
		return err
	}
	return ss.exec(ctx, slowLimit, "reset replica", "RESET REPLICA ALL")
}

// Attach makes the server a replica as c says, from nothing: what source
// configuration there was is gone. Positions are by GTID. That the threads
// were started says nothing of whether they keep running: observe.
func (s *Server) Attach(ctx context.Context, c SourceConfig) error {
	return s.attachWithFallbackLogins(ctx, c, func(ss *session, c SourceConfig) error {
		if err := ss.configureSource(ctx, c); err != nil {
			return err
		}
		return ss.exec(ctx, slowLimit, "start replica", ss.version.syntax().startChannel, c.Channel)
	})
}

// ReplicateFrom is Attach for the live server, which goes on from all that it has executed: where it
// has written itself, MariaDB's gtid_slave_pos is old. It must be closed.
func (s *Server) ReplicateFrom(ctx context.Context, c SourceConfig) error {
	return s.attachWithFallbackLogins(ctx, c, func(ss *session, c SourceConfig) error {
		if err := ss.mustBeReplica(ctx); err != nil {
			return err
		}
		if err := ss.configureSource(ctx, c); err != nil {
			return err
		}
		if ss.version.flavor == flavorMariaDB {
			if err := ss.exec(ctx, slowLimit, "set gtid_slave_pos to gtid_current_pos", "SET GLOBAL gtid_slave_pos = @@GLOBAL.gtid_current_pos"); err != nil {
				return err
			}
		}
		return ss.exec(ctx, slowLimit, "start replica", ss.version.syntax().startChannel, c.Channel)
	})
}

// errnoMasterInfo is ER_MASTER_INFO: the server cannot load a connection's metadata.
const errnoMasterInfo = 1201

// configureSource does all of Attach but to start anything.
func (ss *session) configureSource(ctx context.Context, c SourceConfig) error {
	if c.Host == "" || c.Port <= 0 || c.User == "" {
		return errors.New("configure replication: host, port and user are required")
	}
	d := ss.version
	text, args, err := d.changeSourceSQL(c)
	if err != nil {
		return wrapError("attach", err)
	}
	if err := d.resetSource(ctx, ss); err != nil {
		return err
	}

	change := statement{what: "change replication source", text: text, args: args}
	err = ss.runUnlogged(ctx, change)
	if d.flavor == flavorMariaDB && errno(err) == errnoMasterInfo && c.Channel == "" {
		// A crash during RESET SLAVE ALL can leave a relay-log.info that names a deleted relay log. The server
		// then lists no connection, so resetSource found nothing to reset.
		err = ss.runUnlogged(ctx, statement{what: "reset replica", text: "RESET SLAVE '' ALL"}, change)
	}
	if err != nil {
		if errno(err) == 1064 { // its text quotes a part of the statement, perhaps half a password
			return errors.New("change replication source: syntax error (error 1064)")
		}
		return redactPassword(err, c.Password)
	}
	return ss.setFilters(ctx, c.Channel, c.Filters)
}

// changeSourceOptions are the settings of a statement that configures a source. Values
// are placeholders, which the driver quotes on this side: a server cannot
// prepare these statements.
type changeSourceOptions struct {
	assignments []string
	args        []any
}

func (o *changeSourceOptions) add(option string, value any) {
	o.assignments, o.args = append(o.assignments, option+" = ?"), append(o.args, value)
}

// addIfSet leaves out what is empty.
func (o *changeSourceOptions) addIfSet(option, value string) {
	if value != "" {
		o.add(option, value)
	}
}

func (o *changeSourceOptions) addVerbatim(option, value string) {
	o.assignments = append(o.assignments, option+" = "+value)
}

func (o *changeSourceOptions) addBool(option string, on bool) {
	o.addVerbatim(option, map[bool]string{true: "1", false: "0"}[on])
}

// addSeconds writes a decimal as the server keeps it.
func (o *changeSourceOptions) addSeconds(option, value string) {
	if f, err := strconv.ParseFloat(value, 64); err == nil {
		o.addVerbatim(option, strconv.FormatFloat(f, 'f', 3, 64))
	}
}

func (d mySQL) changeSourceSQL(c SourceConfig) (string, []any, error) {
	var o changeSourceOptions
	o.add("SOURCE_HOST", c.Host)
	o.add("SOURCE_PORT", c.Port)
	o.add("SOURCE_USER", c.User)
	o.add("SOURCE_PASSWORD", c.Password.Reveal())
	o.addBool("SOURCE_AUTO_POSITION", true)
	o.add("SOURCE_CONNECT_RETRY", c.ConnectRetry)
	o.add("SOURCE_RETRY_COUNT", c.RetryCount)
	o.addSeconds("SOURCE_HEARTBEAT_PERIOD", c.Heartbeat)
	o.add("SOURCE_DELAY", c.Delay)
	o.addIfSet("SOURCE_BIND", c.Bind)
	o.addIfSet("NETWORK_NAMESPACE", c.NetworkNamespace)
	o.addBool("SOURCE_SSL", c.TLS)
	o.addBool("SOURCE_SSL_VERIFY_SERVER_CERT", c.TLSVerify)
	o.addIfSet("SOURCE_SSL_CA", c.TLSCA)
	o.addIfSet("SOURCE_SSL_CAPATH", c.TLSCAPath)
	o.addIfSet("SOURCE_SSL_CERT", c.TLSCert)
	o.addIfSet("SOURCE_SSL_KEY", c.TLSKey)
	o.addIfSet("SOURCE_SSL_CIPHER", c.TLSCipher)
	o.addIfSet("SOURCE_SSL_CRL", c.TLSCRL)
	o.addIfSet("SOURCE_SSL_CRLPATH", c.TLSCRLPath)
	o.addIfSet("SOURCE_TLS_VERSION", c.TLSVersion)
	if c.TLSCiphersuites != nil {
		o.add("SOURCE_TLS_CIPHERSUITES", *c.TLSCiphersuites)
	}
	o.addBool("GET_SOURCE_PUBLIC_KEY", c.GetSourcePublicKey)
	o.addIfSet("SOURCE_PUBLIC_KEY_PATH", c.PublicKeyPath)
	o.addIfSet("SOURCE_COMPRESSION_ALGORITHMS", c.Compression)
	if c.ZstdLevel > 0 {
		o.add("SOURCE_ZSTD_COMPRESSION_LEVEL", c.ZstdLevel)
	}
	o.addBool("SOURCE_CONNECTION_AUTO_FAILOVER", c.AutoFailover)
	if c.GTIDOnly {
		o.addBool("GTID_ONLY", true)
	}
	if c.PrivilegeUser != "" {
		o.assignments = append(o.assignments, "PRIVILEGE_CHECKS_USER = ?@?")
		o.args = append(o.args, c.PrivilegeUser, c.PrivilegeHost)
	}
	o.addBool("REQUIRE_ROW_FORMAT", c.RowFormatOnly)
	switch c.PrimaryKeyCheck {
	case "STREAM", "ON", "OFF", "GENERATE":
		o.addVerbatim("REQUIRE_TABLE_PRIMARY_KEY_CHECK", c.PrimaryKeyCheck)
	}
	switch c.AnonymousGTIDs {
	case "":
	case "OFF", "LOCAL":
		o.addVerbatim("ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS", c.AnonymousGTIDs)
	default:
		o.add("ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS", c.AnonymousGTIDs)
	}
	return "CHANGE REPLICATION SOURCE TO " + strings.Join(o.assignments, ", ") + " FOR CHANNEL ?", append(o.args, c.Channel), nil
}

// StartExternal starts a primary's replication from outside the cluster. The other methods that start replication
// refuse a writable server.
func (s *Server) StartExternal(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		return ss.exec(ctx, slowLimit, "start replica", ss.version.syntax().startReplica)
	})
}
