package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
)

// threadFaults stop, kill or block the replication threads.
var threadFaults = []Fault{
	{
		Name:    "threads-stopped",
		Summary: "both replication threads are stopped with STOP REPLICA",
		inject:  sequence(onReplica("STOP REPLICA"), awaitStatus("Replica_SQL_Running", "No")),
	},
	{
		Name:    "receiver-stopped",
		Summary: "only the I/O thread is stopped",
		inject:  sequence(onReplica("STOP REPLICA IO_THREAD"), awaitStatus("Replica_IO_Running", "No")),
	},
	{
		Name:    "applier-stopped",
		Summary: "only the SQL thread is stopped",
		inject:  sequence(onReplica("STOP REPLICA SQL_THREAD"), awaitStatus("Replica_SQL_Running", "No")),
	},
	{
		Name:    "receiver-killed",
		Summary: "the I/O thread is killed",
		inject: sequence(
			func(ctx context.Context, inj *injection) error { return inj.replica.KillReceiver(ctx) },
			awaitStatus("Replica_IO_Running", "No"),
		),
	},
	{
		Name:    "applier-killed",
		Summary: "the SQL thread is killed",
		inject: sequence(
			func(ctx context.Context, inj *injection) error { return inj.replica.KillApplier(ctx) },
			awaitStatus("Replica_SQL_Running", "No"),
		),
	},
	{
		Name:    "worker-killed",
		Summary: "a replication worker is killed in the middle of a transaction",
		inject: sequence(
			limitApplierLockWait(30), // the applier would otherwise retry the transaction
			whileApplierBlocked(sequence(
				func(ctx context.Context, inj *injection) error { return inj.replica.killThread(ctx, lockWaiterQuery) },
				awaitStatus("Replica_SQL_Running", "No"),
			)),
		),
	},
	{
		Name:    "lock-wait",
		Summary: "a client on the replica holds a row lock until the SQL thread times out",
		inject:  sequence(limitApplierLockWait(1), whileApplierBlocked(awaitApplierError("1205", "1205"))),
	},
	{
		// The client and the applier each lock a row that the other needs. InnoDB rolls back the transaction that has
		// changed fewer rows, so the client also inserts 20 rows.
		Name:    "deadlock",
		Summary: "the SQL thread deadlocks with a client on the replica and is rolled back",
		inject: sequence(
			insertFaultRow,
			onPrimary("INSERT INTO lab.faults (id, note) VALUES (%d+1, 'new')"),
			awaitReplicaCaughtUp,
			limitApplierLockWait(30),
			inReplicaTransaction(
				"UPDATE lab.faults SET note='deadlock' WHERE id=%d+1; INSERT INTO lab.faults (note) VALUES ('heavy')"+
					strings.Repeat(", ('heavy')", 19),
				sequence(
					onPrimary("BEGIN; UPDATE lab.faults SET note='deadlock' WHERE id=%d; UPDATE lab.faults SET note='deadlock' WHERE id=%d+1; COMMIT"),
					awaitLockWait,
				),
				"UPDATE lab.faults SET note='deadlock' WHERE id=%d",
			),
			awaitApplierError("1213", "1213"),
		),
	},
}

// KillReceiver kills the I/O thread.
func (n *Node) KillReceiver(ctx context.Context) error {
	return n.killThread(ctx, n.cluster.engine.receiverIDQuery)
}

// KillApplier kills the SQL thread.
func (n *Node) KillApplier(ctx context.Context) error {
	return n.killThread(ctx, n.cluster.engine.applierIDQuery)
}

// killThread kills the thread whose id the query selects.
func (n *Node) killThread(ctx context.Context, query string) error {
	id, err := n.waitForThread(ctx, query)
	if err != nil {
		return err
	}
	return n.ExecSQL(ctx, "KILL "+id)
}

// waitForThread waits until the query returns the id of a thread. MariaDB reports a replication thread as running a
// moment before the process list names it.
func (n *Node) waitForThread(ctx context.Context, query string) (id string, err error) {
	err = WaitFor(ctx, settleTimeout, "the thread to appear", func(ctx context.Context) (bool, string) {
		id, err = n.QueryValue(ctx, query)
		return err == nil && id != "", fmt.Sprint(id, err)
	})
	return id, err
}

// lockWaiterQuery selects the id of the thread that is waiting for a row lock.
const lockWaiterQuery = "SELECT MAX(trx_mysql_thread_id) FROM information_schema.innodb_trx WHERE trx_state='LOCK WAIT'"

// awaitLockWait waits until a thread on the replica is waiting for a row lock.
func awaitLockWait(ctx context.Context, inj *injection) error {
	_, err := inj.replica.waitForThread(ctx, lockWaiterQuery)
	return err
}

// limitApplierLockWait returns a step that restarts the applier with the given lock wait timeout and with transaction
// retries disabled.
func limitApplierLockWait(seconds int) step {
	return func(ctx context.Context, inj *injection) error {
		return inj.replica.ExecSQL(ctx,
			"STOP REPLICA SQL_THREAD",
			fmt.Sprintf("SET GLOBAL innodb_lock_wait_timeout=%d", seconds),
			"SET GLOBAL "+inj.engine.replicaVarPrefix+"transaction_retries=0",
			"START REPLICA SQL_THREAD")
	}
}

// whileApplierBlocked returns a step that runs inner while a client on the replica holds a row lock that the applier
// needs.
func whileApplierBlocked(inner step) step {
	updateLockedRow := onPrimary("UPDATE lab.faults SET note='locked' WHERE id=%d")
	return sequence(
		insertFaultRow,
		inReplicaTransaction("SELECT * FROM lab.faults WHERE id=%d FOR UPDATE", sequence(updateLockedRow, inner), ""),
	)
}

// sourceFaults keep the replica from connecting or logging in to its source.
var sourceFaults = []Fault{
	{
		Name:    "wrong-password",
		Summary: "the replica uses the wrong replication password",
		inject:  misconfigureSource("PASSWORD='wrong'", "1045", "1045"),
	},
	{
		Name:    "source-unreachable",
		Summary: "the replica connects to a source port on which nothing listens",
		inject:  misconfigureSource("PORT=3305", "2003", "2003"), // every server of a lab listens on 3306
	},
	{
		Name:    "source-unknown",
		Summary: "the replica's source host name does not resolve",
		inject:  misconfigureSource("HOST='nowhere.invalid'", "2005", "2005"),
	},
	{
		Name:    "source-untrusted",
		Summary: "the replica cannot verify the source's certificate because the CA file is missing",
		inject:  misconfigureSource("SSL=1, SSL_VERIFY_SERVER_CERT=1, SSL_CA='/nowhere.pem'", "2026", "2026"),
	},
	{
		Name:       "source-full",
		Summary:    "the source has reached max_connections",
		OnlyEngine: MySQL, // MariaDB's max_connections cannot be less than 10
		inject: sequence(
			limitConnections,
			onReplica("STOP REPLICA IO_THREAD; START REPLICA IO_THREAD"),
			awaitReceiverError("1040", ""),
		),
	},
	{
		Name:       "receiver-gave-up",
		Summary:    "the I/O thread runs out of retries before the source comes back",
		OnlyEngine: MySQL,
		inject: sequence(
			onReplica("STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_RETRY_COUNT=2; START REPLICA"),
			func(ctx context.Context, inj *injection) error {
				return inj.replica.WaitReplicating(ctx, settleTimeout)
			},
			func(ctx context.Context, inj *injection) error { return inj.primary.StopServer(ctx) },
			awaitStatus("Replica_IO_Running", "No"),
			func(ctx context.Context, inj *injection) error { return inj.primary.StartServer(ctx) },
		),
	},
	{
		Name:       "password-gave-up",
		Summary:    "the I/O thread runs out of retries with a wrong password",
		OnlyEngine: MySQL,
		inject: sequence(
			misconfigureSource("PASSWORD='wrong', RETRY_COUNT=2", "1045", ""),
			awaitStatus("Replica_IO_Running", "No"),
		),
	},
	{
		Name:    "account-dropped",
		Summary: "the replication account is dropped on the source",
		// MariaDB may challenge an unknown user with any authentication plugin, and the error depends on the plugin.
		inject: useRefusedAccount("DROP USER follower_%d", "1045", "1045 1698"),
	},
	{
		Name:    "account-locked",
		Summary: "the replication account is locked on the source",
		inject:  useRefusedAccount("ALTER USER follower_%d ACCOUNT LOCK", "3118", "4151"),
	},
	{
		Name:    "account-expired",
		Summary: "the replication account's password has expired",
		inject:  useRefusedAccount("ALTER USER follower_%d PASSWORD EXPIRE", "1862", "1820"),
	},
	{
		Name:    "account-tls",
		Summary: "the replication account requires TLS, which the replica does not use",
		inject:  useRefusedAccount("ALTER USER follower_%d REQUIRE SSL", "1045", "1045"),
	},
	{
		Name:    "right-revoked",
		Summary: "the replication account loses the REPLICATION SLAVE privilege",
		inject:  useRefusedAccount("REVOKE REPLICATION SLAVE ON *.* FROM follower_%d", "13120", "1597"),
	},
}

// limitConnections lowers max_connections on the primary to the number of replicas. The server still accepts one extra
// connection from the lab's administrative account.
func limitConnections(ctx context.Context, inj *injection) error {
	return inj.primary.ExecSQL(ctx, fmt.Sprintf("SET GLOBAL max_connections=%d", len(inj.cluster.Nodes)-1))
}

// misconfigureSource returns a step that changes the replica's connection options, and waits for the receiver to fail
// with the engine's error. The options are separated by ", ", and their names lack the prefix SOURCE_ or MASTER_.
func misconfigureSource(options, mysqlErrno, mariadbErrno string) step {
	return func(ctx context.Context, inj *injection) error {
		prefix := inj.engine.sourcePrefix
		change := inj.engine.changeSource + prefix + strings.ReplaceAll(options, ", ", ", "+prefix)
		return sequence(
			onReplica("STOP REPLICA; "+change+"; START REPLICA"),
			awaitReceiverError(mysqlErrno, mariadbErrno),
		)(ctx, inj)
	}
}

// useRefusedAccount returns a step that creates a replication account just for this replica, makes it unusable with
// disableSQL, and has the replica connect with it. The step waits for the receiver to fail with the engine's error.
func useRefusedAccount(disableSQL, mysqlErrno, mariadbErrno string) step {
	// resilver repoints a former primary with TLS, and without the RSA key that MySQL needs on a plaintext connection.
	allowPlaintext := func(ctx context.Context, inj *injection) error {
		mysqlOnly := "STOP REPLICA; " + inj.engine.changeSource + "GET_SOURCE_PUBLIC_KEY=1"
		return onReplica(inj.engine.choose(mysqlOnly, ""))(ctx, inj)
	}

	return sequence(
		insertFaultRow,
		onPrimary("CREATE USER follower_%d IDENTIFIED BY 'follows'; GRANT REPLICATION SLAVE ON *.* TO follower_%d; "+disableSQL),
		allowPlaintext,
		misconfigureSource("USER='follower_%d', PASSWORD='follows', SSL=0", mysqlErrno, mariadbErrno),
	)
}

// hiddenPositionsTable is the name to which a fault renames MariaDB's mysql.gtid_slave_pos. It is outside the mysql
// schema, where the server would still find the table by its name.
const hiddenPositionsTable = "lab.hidden_positions"

// settingFaults are wrong server settings, inconsistent GTID histories, and statements that do not replicate safely.
var settingFaults = []Fault{
	{
		Name:    "server-id-equal",
		Summary: "the replica has the same server_id as its source",
		inject: sequence(
			func(ctx context.Context, inj *injection) error {
				setServerID := fmt.Sprintf("SET GLOBAL server_id=%d", inj.primary.index)
				return inj.replica.ExecSQL(ctx, "STOP REPLICA", setServerID, "START REPLICA")
			},
			awaitReceiverError("13117", "1593"),
		),
	},
	{
		Name:    "packet-too-small",
		Summary: "the primary writes a row that exceeds the replica's maximum packet size",
		inject: sequence(
			func(ctx context.Context, inj *injection) error {
				limitPackets := "SET GLOBAL " + inj.engine.replicaVarPrefix + "max_allowed_packet=1024"
				return inj.replica.ExecSQL(ctx, "STOP REPLICA", limitPackets, "START REPLICA")
			},
			insertFaultRow,
			onPrimary("CREATE TABLE lab.large_%d (id INT NOT NULL PRIMARY KEY, body BLOB); INSERT INTO lab.large_%d VALUES (1, REPEAT('x', 20000))"),
			awaitReceiverError("13125", "1153"),
		),
	},
	{
		Name:    "errant-transaction",
		Summary: "a client writes to the replica and creates an errant transaction",
		inject:  writeErrantTransaction,
	},
	{
		Name:    "ahead-of-source",
		Summary: "the replica has a GTID of its source that the source never executed",
		inject: sequence(
			insertFaultRow,
			onReplica("STOP REPLICA"),
			moveAheadOfSource,
			onReplica("START REPLICA"),
			awaitPurgedError,
		),
	},
	{
		Name:    "temporary-table-lost",
		Summary: "the replica restarts and loses a temporary table that a replicated statement reads",
		inject: sequence(
			insertFaultRow,
			onPrimary("CREATE TABLE lab.copied_%d (id INT NOT NULL PRIMARY KEY)"),
			loseTemporaryTable,
		),
	},
	{
		Name:       "positions-missing",
		Summary:    "mysql.gtid_slave_pos is missing on the replica",
		OnlyEngine: MariaDB,
		inject: sequence(
			onReplicaUnlogged("RENAME TABLE mysql.gtid_slave_pos TO "+hiddenPositionsTable),
			onPrimary("INSERT INTO lab.faults (note) VALUES ('no position')"),
			awaitApplierError("", "1942"),
		),
	},
	{
		// The primary writes more rows to a non-transactional table than fit into the binary log's statement cache.
		Name:    "events-lost",
		Summary: "the primary fails to log a write and logs a LOST_EVENTS incident",
		inject: sequence(
			insertFaultRow,
			onPrimary("CREATE TABLE lab.lost_%d (id INT NOT NULL PRIMARY KEY, body TEXT) ENGINE=MyISAM; SET GLOBAL max_binlog_stmt_cache_size=4096"),
			expectFailure(onPrimary("INSERT INTO lab.lost_%d VALUES (1, REPEAT('x', 20000)), (2, REPEAT('x', 20000)), (3, REPEAT('x', 20000)), (4, REPEAT('x', 20000))")),
			onPrimary("SET GLOBAL max_binlog_stmt_cache_size=DEFAULT"),
			awaitApplierError("13119", "1590"),
		),
	},
	{
		Name:    "other-outcome",
		Summary: "a statement fails partway on the primary but succeeds on the replica",
		inject: sequence(
			insertFaultRow,
			onPrimary("CREATE TABLE lab.outcome_%d (id INT NOT NULL, PRIMARY KEY (id)) ENGINE=MyISAM"),
			awaitReplicaCaughtUp,
			onReplicaUnlogged("ALTER TABLE lab.outcome_%d DROP PRIMARY KEY"),
			expectFailure(onPrimary(useStatementFormat+"INSERT INTO lab.outcome_%d VALUES (1), (1)")),
			awaitStatus("Replica_SQL_Running", "No"),
		),
	},
}

// enableBinlog is a prefix for the statements of onReplicaUnlogged that makes them go to the replica's binary log after
// all.
const enableBinlog = "SET SESSION sql_log_bin=1; "

// writeErrantTransaction commits a transaction on the replica that goes to its binary log. On MySQL that causes no
// error. A MariaDB replica with gtid_strict_mode stops at the primary's next transaction, which has the same sequence
// number, so the step provokes that error and waits for it.
func writeErrantTransaction(ctx context.Context, inj *injection) error {
	write := onReplicaUnlogged(enableBinlog +
		"INSERT INTO lab.faults (id, note) SELECT MAX(id)+1000, 'errant' FROM lab.faults AS rows_there")
	if inj.engine.name == MySQL || inj.cluster.setup.LikeSetup { // no gtid_strict_mode
		return write(ctx, inj)
	}

	return sequence(
		write,
		onPrimary("INSERT INTO lab.faults (note) VALUES ('same number')"),
		awaitApplierError("", "1950"),
	)(ctx, inj)
}

// loseTemporaryTable creates a temporary table on the primary with statement-based logging. It restarts the replica,
// whose applier thereby loses the table, and then runs a statement on the primary that reads from it.
func loseTemporaryTable(ctx context.Context, inj *injection) error {
	const (
		createTemporary = useStatementFormat +
			"CREATE TEMPORARY TABLE lab.temporary_%d (id INT NOT NULL PRIMARY KEY); INSERT INTO lab.temporary_%d VALUES (1)"
		readTemporary = "INSERT INTO lab.copied_%d SELECT * FROM lab.temporary_%d"
	)
	restartReplica := func(ctx context.Context, inj *injection) error {
		return errors.Join(inj.replica.StopServer(ctx), inj.replica.StartServer(ctx))
	}

	return inj.primary.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		err := inj.runAroundStep(ctx, conn, createTemporary, sequence(awaitReplicaCaughtUp, restartReplica), readTemporary)
		if err != nil {
			return err
		}
		return awaitApplierError("1146", "1146")(ctx, inj)
	})
}

// moveAheadOfSource gives the replica a GTID of its source that the source has not reached, as if the source had lost
// its last transactions. On MySQL that transaction changes a row. An empty one would not count as data loss, and the
// sidecar would roll it back.
func moveAheadOfSource(ctx context.Context, inj *injection) error {
	if inj.engine.name == MariaDB {
		setPosition := fmt.Sprintf("SET GLOBAL gtid_slave_pos='0-%d-999999'", inj.primary.index)
		return onReplicaUnlogged(enableBinlog+setPosition)(ctx, inj)
	}

	uuid, err := inj.primary.QueryValue(ctx, "SELECT @@server_uuid")
	if err != nil {
		return err
	}
	transaction := "SET gtid_next='" + uuid + ":999999'; UPDATE lab.faults SET note='ahead' WHERE id=%d; SET gtid_next=AUTOMATIC"
	return onReplicaUnlogged(enableBinlog+transaction)(ctx, inj)
}
