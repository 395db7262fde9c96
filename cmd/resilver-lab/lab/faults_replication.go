package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

var threadFaults = []Fault{
	{"threads-stopped", "both replication threads are stopped with STOP REPLICA", "",
		sequence(onReplica("STOP REPLICA"), awaitStatus("Replica_SQL_Running", "No"))},
	{"receiver-stopped", "only the I/O thread is stopped", "",
		sequence(onReplica("STOP REPLICA IO_THREAD"), awaitStatus("Replica_IO_Running", "No"))},
	{"applier-stopped", "only the SQL thread is stopped", "",
		sequence(onReplica("STOP REPLICA SQL_THREAD"), awaitStatus("Replica_SQL_Running", "No"))},
	{"receiver-killed", "the I/O thread is killed", "",
		sequence(killThread(func(e *engine) string { return e.receiverIDQuery }), awaitStatus("Replica_IO_Running", "No"))},
	{"applier-killed", "the SQL thread is killed", "",
		sequence(killThread(func(e *engine) string { return e.applierIDQuery }), awaitStatus("Replica_SQL_Running", "No"))},
	{"worker-killed", "a replication worker is killed in the middle of a transaction", "",
		sequence(limitApplierLockWait(30), // it would try again
			whileApplierBlocked(sequence(killThread(func(*engine) string { return lockWaiterQuery }), awaitStatus("Replica_SQL_Running", "No"))))},
	{"lock-wait", "a client on the replica holds a row lock until the SQL thread times out", "",
		sequence(limitApplierLockWait(1), whileApplierBlocked(awaitApplierError("1205", "1205")))},
	// Each holds a row that the other wants. The server ends the one that has
	// changed less, so the client changes more.
	{"deadlock", "the SQL thread deadlocks with a client on the replica and is rolled back", "",
		sequence(insertFaultRow, onPrimary("INSERT INTO lab.faults (id, note) VALUES (%d+1, 'new')"), awaitReplicaCaughtUp, limitApplierLockWait(30),
			inReplicaTransaction("UPDATE lab.faults SET note='deadlock' WHERE id=%d+1; INSERT INTO lab.faults (note) VALUES ('heavy')"+strings.Repeat(", ('heavy')", 19),
				sequence(onPrimary("BEGIN; UPDATE lab.faults SET note='deadlock' WHERE id=%d; UPDATE lab.faults SET note='deadlock' WHERE id=%d+1; COMMIT"), awaitLockWait),
				"UPDATE lab.faults SET note='deadlock' WHERE id=%d"),
			awaitApplierError("1213", "1213"))},
}

// killThread ends a thread of the replica that a query of the engine's finds.
func killThread(query func(*engine) string) step {
	return func(ctx context.Context, i *injection) error {
		id, err := i.waitForThread(ctx, query(i.engine))
		if err != nil {
			return err
		}
		return i.replica.SQL(ctx, "KILL "+id)
	}
}

// waitForThread waits until the query returns the id of a thread on the replica.
func (i *injection) waitForThread(ctx context.Context, query string) (id string, err error) {
	err = WaitFor(ctx, settleTimeout, "the thread to appear", func(ctx context.Context) (bool, string) {
		id, err = i.replica.Value(ctx, query)
		return err == nil && id != "", fmt.Sprint(id, err)
	})
	return id, err
}

// lockWaiterQuery selects the id of the thread that is waiting for a row lock.
const lockWaiterQuery = "SELECT MAX(trx_mysql_thread_id) FROM information_schema.innodb_trx WHERE trx_state='LOCK WAIT'"

// awaitLockWait waits until a thread on the replica is waiting for a row lock.
func awaitLockWait(ctx context.Context, i *injection) error {
	_, err := i.waitForThread(ctx, lockWaiterQuery)
	return err
}

// limitApplierLockWait has the applier try once, and wait for a lock for some seconds.
func limitApplierLockWait(seconds int) step {
	return func(ctx context.Context, i *injection) error {
		return i.replica.SQL(ctx, "STOP REPLICA SQL_THREAD", fmt.Sprintf("SET GLOBAL innodb_lock_wait_timeout=%d", seconds),
			"SET GLOBAL "+i.engine.replicaVarPrefix+"transaction_retries=0", "START REPLICA SQL_THREAD")
	}
}

// whileApplierBlocked takes a step while a client of the replica holds a lock that the applier wants.
func whileApplierBlocked(s step) step {
	return sequence(insertFaultRow, inReplicaTransaction("SELECT * FROM lab.faults WHERE id=%d FOR UPDATE",
		sequence(onPrimary("UPDATE lab.faults SET note='locked' WHERE id=%d"), s), ""))
}

var sourceFaults = []Fault{
	{"wrong-password", "the replica uses the wrong replication password", "", changeSource("PASSWORD='wrong'", "1045", "1045")},
	{"source-unreachable", "the replica connects to a source port on which nothing listens", "", changeSource("PORT=3305", "2003", "2003")}, // every server of a lab has 3306
	{"source-unknown", "the replica's source host name does not resolve", "", changeSource("HOST='nowhere.invalid'", "2005", "2005")},
	{"source-untrusted", "the replica cannot verify the source's certificate because the CA file is missing", "",
		changeSource("SSL=1, SSL_VERIFY_SERVER_CERT=1, SSL_CA='/nowhere.pem'", "2026", "2026")},
	{"source-full", "the source has reached max_connections", MySQL, // MariaDB has ten at least
		sequence(limitConnections, onReplica("STOP REPLICA IO_THREAD; START REPLICA IO_THREAD"), awaitReceiverError("1040", ""))},
	{"receiver-gave-up", "the I/O thread runs out of retries before the source comes back", MySQL,
		sequence(onReplica("STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_RETRY_COUNT=2; START REPLICA"),
			func(ctx context.Context, i *injection) error { return i.replica.WaitReplicating(ctx, settleTimeout) },
			func(ctx context.Context, i *injection) error { return i.primary.StopServer(ctx) },
			awaitStatus("Replica_IO_Running", "No"),
			func(ctx context.Context, i *injection) error { return i.primary.StartServer(ctx) })},
	{"password-gave-up", "the I/O thread runs out of retries with a wrong password", MySQL,
		sequence(changeSource("PASSWORD='wrong', RETRY_COUNT=2", "1045", ""), awaitStatus("Replica_IO_Running", "No"))},
	{"account-dropped", "the replication account is dropped on the source", "",
		useRefusedAccount("DROP USER follower_%d", "1045", "1045 1698")}, // who is not there is asked for any plugin's proof
	{"account-locked", "the replication account is locked on the source", "",
		useRefusedAccount("ALTER USER follower_%d ACCOUNT LOCK", "3118", "4151")},
	{"account-expired", "the replication account's password has expired", "",
		useRefusedAccount("ALTER USER follower_%d PASSWORD EXPIRE", "1862", "1820")},
	{"account-tls", "the replication account requires TLS, which the replica does not use", "",
		useRefusedAccount("ALTER USER follower_%d REQUIRE SSL", "1045", "1045")},
	{"right-revoked", "the replication account loses the REPLICATION SLAVE privilege", "",
		useRefusedAccount("REVOKE REPLICATION SLAVE ON *.* FROM follower_%d", "13120", "1597")},
}

// limitConnections lowers max_connections on the primary to the number of replicas. The server still accepts one extra
// connection from the lab's administrative account.
func limitConnections(ctx context.Context, i *injection) error {
	return i.primary.SQL(ctx, fmt.Sprintf("SET GLOBAL max_connections=%d", len(i.cluster.Nodes)-1))
}

// changeSource changes settings of the replica's source, parted by ", " and named less
// their prefix, and waits for the receiver's error.
func changeSource(settings, mysql, mariadb string) step {
	return func(ctx context.Context, i *injection) error {
		change := i.engine.changeSource + i.engine.sourcePrefix + strings.ReplaceAll(settings, ", ", ", "+i.engine.sourcePrefix)
		return sequence(onReplica("STOP REPLICA; "+change+"; START REPLICA"), awaitReceiverError(mysql, mariadb))(ctx, i)
	}
}

// useRefusedAccount has the source refuse an account that was made for this replica.
func useRefusedAccount(refuse, mysql, mariadb string) step {
	// resilver attaches a former primary with TLS, and without the RSA key that MySQL otherwise needs.
	allowPlaintext := func(ctx context.Context, i *injection) error {
		return onReplica(i.engine.choose("STOP REPLICA; "+i.engine.changeSource+"GET_SOURCE_PUBLIC_KEY=1", ""))(ctx, i)
	}
	return sequence(insertFaultRow, onPrimary("CREATE USER follower_%d IDENTIFIED BY 'follows'; GRANT REPLICATION SLAVE ON *.* TO follower_%d; "+refuse),
		allowPlaintext, changeSource("USER='follower_%d', PASSWORD='follows', SSL=0", mysql, mariadb))
}

var logFaults = []Fault{
	{"purged", "the primary purges binary logs that the stopped replica still needs", "",
		sequence(onReplica("STOP REPLICA"), onPrimary("INSERT INTO lab.faults (note) VALUES ('purged')"), purgePrimaryLogs, onReplica("START REPLICA"),
			awaitPurgedError, awaitStatus("Replica_IO_Running", "No"))},
	{"source-log-missing", "a binary log that the stopped replica still needs is deleted on the primary", "", damageSourceLog(os.Remove)},
	{"source-log-damaged", "a binary log that the stopped replica still needs is overwritten on the primary", "",
		damageSourceLog(func(path string) error { return overwriteAt(path, 0) })},
}

// awaitPurgedError waits for the receiver's error that says that its source lacks binary logs that it needs.
func awaitPurgedError(ctx context.Context, i *injection) error {
	return awaitStatus("Last_IO_Errno", i.engine.purgedErrno)(ctx, i)
}

// purgePrimaryLogs purges the binary logs that only this replica still needs. It first waits until the other replicas
// have received them, because those would otherwise break too.
func purgePrimaryLogs(ctx context.Context, i *injection) error {
	if _, err := i.rotatePrimaryLog(ctx); err != nil {
		return err
	}
	return i.primary.PurgeLogs(ctx, settleTimeout)
}

// overwriteAt writes nonsense at a position of a file.
func overwriteAt(path string, position int64) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("overwrite a log: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	_, err = f.WriteAt([]byte(strings.Repeat("nonsense", 8)), position)
	return err
}

// logBackupSuffix is appended to the name of the intact copy of a binary log that a fault damages. Resume restores that
// copy.
const logBackupSuffix = ".away"

// damageSourceLog keeps the primary's log that holds the next transaction, and
// spoils a copy in its place.
func damageSourceLog(spoil func(path string) error) step {
	return sequence(onReplica("STOP REPLICA"), onPrimary("FLUSH BINARY LOGS; INSERT INTO lab.faults (note) VALUES ('spoiled')"), func(ctx context.Context, i *injection) error {
		log, err := i.rotatePrimaryLog(ctx)
		if err != nil {
			return err
		}
		base, err := i.primary.Value(ctx, "SELECT @@global.log_bin_basename")
		if err != nil {
			return err
		}
		path := filepath.Join(filepath.Dir(base), log)
		if _, err := runCommand(ctx, "cp", "-a", path, path+logBackupSuffix); err != nil {
			return fmt.Errorf("back up a binary log: %w", err)
		}
		if err := errors.Join(spoil(path), i.replica.SQL(ctx, "START REPLICA")); err != nil {
			return err
		}
		if i.engine.name == MariaDB && !exists(path) { // it tries again and again, with no error
			return awaitStatus("Replica_IO_State", "Waiting to reconnect after a failed master event read")(ctx, i)
		}
		return awaitPurgedError(ctx, i)
	})
}

// rotatePrimaryLog has the primary begin a new binary log, and names the one before it,
// which the other replicas have received.
func (i *injection) rotatePrimaryLog(ctx context.Context) (string, error) {
	if err := i.primary.SQL(ctx, "FLUSH BINARY LOGS"); err != nil {
		return "", err
	}
	logs, err := i.primary.Rows(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return "", err
	}
	if len(logs) < 2 {
		return "", errors.New("the primary has only one binary log")
	}
	older, err := i.primary.Executed(ctx) // all that the closed logs hold, and perhaps more
	if err != nil {
		return "", err
	}
	for _, other := range i.cluster.serversExcept(i.replica) { // the primary itself has no receiver
		if err := other.WaitReceived(ctx, older); err != nil {
			return "", err
		}
	}
	return logs[len(logs)-2]["Log_name"], nil
}

var relayFaults = []Fault{
	{"relay-log-damaged", "a relay log is corrupted at the SQL thread's position", "", sequence(damageRelayLog(overwriteAt), awaitApplierError("13121", "1594"))},
	{"relay-log-missing", "the SQL thread's current relay log is deleted", "",
		sequence(damageRelayLog(func(path string, _ int64) error { return os.Remove(path) }), awaitApplierError("13117", "1593"))},
	// Such a server does not know its relay logs: neither thread runs, and none has an error.
	{"relay-index-missing", "the relay log index is deleted while the replica's mysqld is stopped", "", sequence(deleteRelayIndex, awaitStatus("Replica_IO_Running", "No"))},
}

// applierRelayPosition is where the applier reads on.
func (i *injection) applierRelayPosition(ctx context.Context) (path string, position int64, err error) {
	status, err := i.replica.Replica(ctx)
	if err != nil {
		return "", 0, err
	}
	position, err = strconv.ParseInt(status["Relay_Log_Pos"], 10, 64)
	if err != nil {
		return "", 0, fmt.Errorf("read the position in the relay log: %w", err)
	}
	dir := i.replica.Datadir
	if i.replica.Layout() == LayoutSplit {
		dir = i.replica.LogDir()
	}
	return filepath.Join(dir, status["Relay_Log_File"]), position, nil
}

// damageRelayLog spoils what the stopped applier has yet to read.
func damageRelayLog(spoil func(path string, position int64) error) step {
	return sequence(onReplica("STOP REPLICA SQL_THREAD"), onPrimary("INSERT INTO lab.faults (note) VALUES ('relayed')"), func(ctx context.Context, i *injection) error {
		want, err := i.primary.Executed(ctx)
		if err != nil {
			return err
		}
		if err := i.replica.WaitReceived(ctx, want); err != nil {
			return err
		}
		path, position, err := i.applierRelayPosition(ctx)
		if err != nil {
			return err
		}
		return errors.Join(i.replica.SQL(ctx, "FLUSH RELAY LOGS"), spoil(path, position))
	}, onReplica("START REPLICA SQL_THREAD"))
}

func deleteRelayIndex(ctx context.Context, i *injection) error {
	path, _, err := i.applierRelayPosition(ctx)
	if err != nil {
		return err
	}
	if err := i.replica.StopServer(ctx); err != nil {
		return err
	}
	if err := os.Remove(strings.TrimSuffix(path, filepath.Ext(path)) + ".index"); err != nil {
		return fmt.Errorf("remove the relay log index: %w", err)
	}
	return i.replica.StartServer(ctx)
}

// hiddenPositionsTable is the name to which a fault renames MariaDB's mysql.gtid_slave_pos. It is outside the mysql
// schema, where the server would still find the table by its name.
const hiddenPositionsTable = "lab.hidden_positions"

var settingFaults = []Fault{
	{"server-id-equal", "the replica has the same server_id as its source", "", sequence(func(ctx context.Context, i *injection) error {
		return i.replica.SQL(ctx, "STOP REPLICA", fmt.Sprintf("SET GLOBAL server_id=%d", i.primary.index), "START REPLICA")
	}, awaitReceiverError("13117", "1593"))},
	{"packet-too-small", "the primary writes a row that exceeds the replica's maximum packet size", "", sequence(func(ctx context.Context, i *injection) error {
		return i.replica.SQL(ctx, "STOP REPLICA", "SET GLOBAL "+i.engine.replicaVarPrefix+"max_allowed_packet=1024", "START REPLICA")
	}, insertFaultRow, onPrimary("CREATE TABLE lab.large_%d (id INT NOT NULL PRIMARY KEY, body BLOB); INSERT INTO lab.large_%d VALUES (1, REPEAT('x', 20000))"),
		awaitReceiverError("13125", "1153"))},
	{"errant-transaction", "a client writes to the replica and creates an errant transaction", "", writeErrantTransaction},
	{"ahead-of-source", "the replica has a GTID of its source that the source never executed", "",
		sequence(insertFaultRow, onReplica("STOP REPLICA"), moveAheadOfSource, onReplica("START REPLICA"), awaitPurgedError)},
	{"temporary-table-lost", "the replica restarts and loses a temporary table that a replicated statement reads", "",
		sequence(insertFaultRow, onPrimary("CREATE TABLE lab.copied_%d (id INT NOT NULL PRIMARY KEY)"), loseTemporaryTable)},
	{"positions-missing", "mysql.gtid_slave_pos is missing on the replica", MariaDB, sequence(onReplicaUnlogged("RENAME TABLE mysql.gtid_slave_pos TO "+hiddenPositionsTable),
		onPrimary("INSERT INTO lab.faults (note) VALUES ('no position')"), awaitApplierError("", "1942"))},
	// More rows of a table without transactions than the log's cache takes.
	{"events-lost", "the primary fails to log a write and logs a LOST_EVENTS incident", "",
		sequence(insertFaultRow, onPrimary("CREATE TABLE lab.lost_%d (id INT NOT NULL PRIMARY KEY, body TEXT) ENGINE=MyISAM; SET GLOBAL max_binlog_stmt_cache_size=4096"),
			expectFailure(onPrimary("INSERT INTO lab.lost_%d VALUES (1, REPEAT('x', 20000)), (2, REPEAT('x', 20000)), (3, REPEAT('x', 20000)), (4, REPEAT('x', 20000))")),
			onPrimary("SET GLOBAL max_binlog_stmt_cache_size=DEFAULT"), awaitApplierError("13119", "1590"))},
	{"other-outcome", "a statement fails partway on the primary but succeeds on the replica", "",
		sequence(insertFaultRow, onPrimary("CREATE TABLE lab.outcome_%d (id INT NOT NULL, PRIMARY KEY (id)) ENGINE=MyISAM"), awaitReplicaCaughtUp,
			onReplicaUnlogged("ALTER TABLE lab.outcome_%d DROP PRIMARY KEY"), expectFailure(onPrimary(useStatementFormat+"INSERT INTO lab.outcome_%d VALUES (1), (1)")),
			awaitStatus("Replica_SQL_Running", "No"))},
}

// enableBinlog is a prefix for the statements of onReplicaUnlogged that makes them go to the replica's binary log after
// all.
const enableBinlog = "SET SESSION sql_log_bin=1; "

// writeErrantTransaction is no error on MySQL. With gtid_strict_mode, a MariaDB replica stops at the
// primary's next transaction, which has the same sequence number.
func writeErrantTransaction(ctx context.Context, i *injection) error {
	wrote := onReplicaUnlogged(enableBinlog + "INSERT INTO lab.faults (id, note) SELECT MAX(id)+1000, 'errant' FROM lab.faults AS rows_there")
	if i.engine.name == MySQL || i.cluster.setup.LikeSetup {
		return wrote(ctx, i)
	}
	return sequence(wrote, onPrimary("INSERT INTO lab.faults (note) VALUES ('same number')"), awaitApplierError("", "1950"))(ctx, i)
}

// loseTemporaryTable has the primary write from a table that only its session and,
// until it restarts, the replica's applier have.
func loseTemporaryTable(ctx context.Context, i *injection) error {
	return i.primary.Session(ctx, func(ctx context.Context, conn *sql.Conn) error {
		err := i.runAroundStep(ctx, conn, useStatementFormat+"CREATE TEMPORARY TABLE lab.temporary_%d (id INT NOT NULL PRIMARY KEY); INSERT INTO lab.temporary_%d VALUES (1)",
			sequence(awaitReplicaCaughtUp, func(ctx context.Context, i *injection) error {
				return errors.Join(i.replica.StopServer(ctx), i.replica.StartServer(ctx))
			}),
			"INSERT INTO lab.copied_%d SELECT * FROM lab.temporary_%d")
		if err != nil {
			return err
		}
		return awaitApplierError("1146", "1146")(ctx, i)
	})
}

// moveAheadOfSource is what a replica is whose source has lost its last transactions. On MySQL the
// one has data: an empty one would be no loss, and its sidecar would take it back.
func moveAheadOfSource(ctx context.Context, i *injection) error {
	if i.engine.name == MariaDB {
		return onReplicaUnlogged(enableBinlog+fmt.Sprintf("SET GLOBAL gtid_slave_pos='0-%d-999999'", i.primary.index))(ctx, i)
	}
	uuid, err := i.primary.Value(ctx, "SELECT @@server_uuid")
	if err != nil {
		return err
	}
	return onReplicaUnlogged(enableBinlog+"SET gtid_next='"+uuid+":999999'; UPDATE lab.faults SET note='ahead' WHERE id=%d; SET gtid_next=AUTOMATIC")(ctx, i)
}
