package mysqlsim_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/watchdog/mysql"
)

// newBacklog returns a pair whose replica has row 2 only in its relay log, and both threads stopped.
func (l *lab) newBacklog() (primary, replica *node) {
	primary, replica = l.newPair()
	replica.exec("STOP REPLICA SQL_THREAD")
	primary.insert(2)
	becomes(l, "the retrieved GTIDs", replica.retrieved, primary.gtids(2))
	replica.exec("STOP REPLICA IO_THREAD")
	return primary, replica
}

// applyBacklog starts only the SQL thread, and checks whether the relay log still had row 2.
func (n *node) applyBacklog(kept bool) {
	n.lab.Helper()
	n.exec("START REPLICA SQL_THREAD")
	if kept {
		becomes(n.lab, "the rows", n.rows, "1 2")
		return
	}
	n.lab.pause()
	is(n.lab, "the rows", n.rows(), "1")
}

func (l *lab) errno1236() string { return either(l, "no/13114 yes", "no/1236 yes") }

var replicationScenarios = []scenario{
	{"a probe of a pair", func(l *lab) {
		primary, replica := l.newPair()
		obs, source := primary.probe(), replica.source()
		is(l, "the address", obs.Address, fmt.Sprint("127.0.0.1:", primary.port))
		is(l, "the attached replicas", strings.Join(obs.Attached, ","), replica.probe().ServerUUID)
		is(l, "the source", source.UUID, obs.ServerUUID)
		is(l, "the threads", replica.threads(), "yes yes")
		is(l, "the lag is known", source.Lag.Known, true)
		is(l, "the retrieved GTIDs", source.Retrieved, primary.gtids(1))
		becomes(l, "the executed GTIDs", replica.executed, primary.gtids(1))

		config, err := replica.SourceConfig(l.Context())
		l.must(err)
		is(l, "the settings", fmt.Sprint(config.Port, config.User, config.ConnectRetry), fmt.Sprint(primary.port, "repl", 1))
		is(l, "the password", config.Password.Reveal(), either(l, password, ""))
		if !l.isMySQL() {
			info, err := os.ReadFile(filepath.Join(replica.datadir(), "master.info"))
			l.must(err)
			is(l, "master.info", strings.Join(strings.Split(string(info), "\n")[3:7], " "), fmt.Sprint("127.0.0.1 repl ", password, " ", primary.port))
		}
	}},

	{"a switchover", func(l *lab) {
		old, next := l.newPair()
		ctx := l.Context()
		demoted, err := old.Demote(ctx)
		l.must(err)
		position, err := demoted.Position(ctx)
		l.must(err)
		l.must(demoted.DisconnectClients(ctx))
		demoted.Release(ctx)
		l.must(next.WaitForPosition(ctx, position, patience))
		l.must(next.ResetSource(ctx))
		l.must(next.SetWritable(ctx, nil, func() error { return nil }))
		next.insert(2)
		l.must(old.Repoint(ctx, next.asSource(), mysql.RepointOptions{}))
		becomes(l, "the rows", old.rows, "1 2")
		becomes(l, "the GTIDs", old.executed, next.executed())

		if !l.isMySQL() {
			const positions = "SELECT CONCAT_WS(' ', @@gtid_slave_pos, @@gtid_binlog_pos, @@gtid_binlog_state, @@gtid_current_pos)"
			is(l, "the primary's positions", next.value(positions), "0-1-1 0-2-2 0-1-1,0-2-2 0-2-2")
			is(l, "the replica's positions", old.value(positions), "0-2-2 0-2-2 0-1-1,0-2-2 0-2-2")
			is(l, "an older gtid_slave_pos", next.try("SET GLOBAL gtid_slave_pos = '0-1-1'"), 1947)
			is(l, "an empty gtid_slave_pos", next.try("SET GLOBAL gtid_slave_pos = ''"), 1948)
		}
	}},

	{"starting a thread while both are stopped", func(l *lab) {
		_, replica := l.newBacklog()
		replica.applyBacklog(l.isMySQL())
	}},

	{"changing the source discards the relay log", func(l *lab) {
		primary, replica := l.newBacklog()
		replica.exec("CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY = 2")
		is(l, "the retrieved GTIDs", replica.retrieved(), either(l, "", primary.gtids(2)))
		replica.applyBacklog(false)
	}},

	{"the relay log after a restart", func(l *lab) {
		primary, replica := l.newBacklog()
		replica.process.Kill()
		replica.start("--skip-slave-start")
		is(l, "the retrieved GTIDs", replica.retrieved(), either(l, primary.gtids(2), ""))
		replica.applyBacklog(l.isMySQL())
	}},

	{"a running channel refuses changes", func(l *lab) {
		_, replica := l.newPair()
		is(l, "a new port", replica.try("CHANGE REPLICATION SOURCE TO SOURCE_PORT = 1"), either(l, 3021, 1198))
		is(l, "a new delay", replica.try("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 1"), either(l, 3085, 1198))
		is(l, "a reset", replica.try("RESET REPLICA ALL"), either(l, 3081, 1198))
		l.must(replica.ResetSource(l.Context()))
		is(l, "a start without a source", replica.try("START REPLICA"), 1200)
	}},

	{"what RESET REPLICA forgets", func(l *lab) {
		primary, replica := l.newNode(), l.newNode()
		config := primary.asSource()
		config.Delay = 100
		config.Filters = []mysql.Filter{{Name: "REPLICATE_IGNORE_TABLE", Rule: "shop.ignored"}}
		replica.replicate(config)
		describe := func() string { return fmt.Sprint(replica.source().Delay, " ", replica.source().Filters) }
		const filter = "Replicate_Ignore_Table=shop.ignored"

		replica.exec("STOP REPLICA", "RESET REPLICA")
		is(l, "after RESET REPLICA", describe(), "0s "+filter)
		replica.exec("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 100", "RESET REPLICA ALL", "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'")
		is(l, "after RESET REPLICA ALL", describe(), "0s "+either(l, "", filter))

		replica.replicate(config)
		replica.process.Shutdown()
		replica.start()
		is(l, "after a restart", describe(), "1m40s ")
		becomes(l, "the threads", replica.threads, "yes yes")
	}},

	{"a filter and a delay", func(l *lab) {
		primary, replica := l.newNode(), l.newNode()
		config := primary.asSource()
		config.Delay = 3
		config.Filters = []mysql.Filter{{Name: "REPLICATE_IGNORE_TABLE", Rule: "shop.ignored"}}
		replica.replicate(config)
		primary.exec(insertSQL(1), "INSERT INTO shop.ignored VALUES (1, 0)")
		committed := time.Now()
		becomes(l, "the GTIDs", replica.executed, primary.gtids(2))
		is(l, "it was delayed", time.Since(committed) > 1500*time.Millisecond, true)
		is(l, "the ignored rows", replica.value("SELECT COUNT(*) FROM shop.ignored"), "0")
		if !l.isMySQL() {
			is(l, "the logged GTIDs", replica.value("SELECT @@gtid_binlog_pos"), primary.gtids(1))
		}
	}},

	{"a duplicate and a missing row stop the applier", func(l *lab) {
		primary, replica := l.newPair()
		replica.exec("SET GLOBAL read_only = OFF")
		replica.execUnlogged(insertSQL(2), "DELETE FROM shop.t WHERE id = 1")
		primary.exec(insertSQL(2), "UPDATE shop.t SET v = 1 WHERE id = 1")
		becomes(l, "the threads", replica.threads, "yes no/1062")
		is(l, "the failed GTID", replica.source().Applier.GTID, either(l, primary.probe().ServerUUID+":2", "0-1-2"))

		replica.execUnlogged("DELETE FROM shop.t WHERE id = 2", "START REPLICA")
		becomes(l, "the threads", replica.threads, "yes no/1032")
		replica.execUnlogged(insertSQL(1), "START REPLICA")
		becomes(l, "the GTIDs", replica.executed, primary.gtids(3))
		is(l, "the threads", replica.threads(), "yes yes")
	}},

	{"an errant transaction", func(l *lab) {
		primary, replica := l.newPair()
		replica.exec("SET GLOBAL read_only = OFF", insertSQL(100))
		primary.insert(2)
		becomes(l, "the retrieved GTIDs", replica.retrieved, primary.gtids(2))
		becomes(l, "the threads", replica.threads, either(l, "yes yes", "yes no/1950"))

		replica.replicate(primary.asSource())
		becomes(l, "the threads at its own position", replica.threads, either(l, "yes yes", "no/1236 yes"))
	}},

	{"a source that has purged or lost its logs", func(l *lab) {
		primary, replica := l.newPair()
		replica.exec("STOP REPLICA")
		primary.insert(2)
		primary.process.Shutdown()
		primary.start()
		becomes(l, "the purged GTIDs", func() string {
			primary.exec("PURGE BINARY LOGS TO 'binlog.000002'")
			return primary.probe().Purged
		}, primary.gtids(2))
		replica.exec("START REPLICA")
		becomes(l, "the threads", replica.threads, l.errno1236())

		primary.exec(either(l, "RESET BINARY LOGS AND GTIDS", "RESET MASTER"))
		replica.exec("START REPLICA")
		l.pause()
		becomes(l, "the threads at an empty source", replica.threads, either(l, "no/13114 yes", "yes yes"))
	}},

	{"the I/O thread retries", func(l *lab) {
		primary, replica := l.newPair()
		primary.process.Kill()
		becomes(l, "the threads", replica.threads, "connecting/2003 yes")
		becomes(l, "the lag is known", func() bool { return replica.source().Lag.Known }, false)
		primary.start()
		becomes(l, "the threads", replica.threads, "yes yes")

		primary.execUnlogged("ALTER USER repl@'%' IDENTIFIED BY 'other'")
		l.must(replica.Reconnect(l.Context()))
		becomes(l, "the threads", replica.threads, "connecting/1045 yes")

		config := primary.asSource()
		config.RetryCount = 2
		replica.replicate(config)
		becomes(l, "the threads after the last attempt", replica.threads, either(l, "no/1045 yes", "connecting/1045 yes"))
	}},

	{"a source refuses a replica after its login", func(l *lab) {
		primary, replica := l.newPair()
		primary.execUnlogged("REVOKE REPLICATION SLAVE ON *.* FROM repl@'%'")
		l.must(replica.Reconnect(l.Context()))
		becomes(l, "the threads without the privilege", replica.threads, either(l, "connecting/13120 yes", "connecting/1597 yes"))

		replica.exec("SET GLOBAL server_id = 1", "START REPLICA")
		becomes(l, "the threads with the source's id", replica.threads, either(l, "no/13117 yes", "no/1593 yes"))
		replica.exec("STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_PORT = 1")
		is(l, "the threads after a change", replica.threads(), either(l, "no/13117 no", "no/1593 no"))
	}},

	{"a lock blocks the applier, and repointing gets past it", func(l *lab) {
		primary, replica := l.newPair()
		holder := replica.session("FLUSH TABLES WITH READ LOCK")
		primary.insert(2)
		becomes(l, "the applier waits", func() bool {
			waits, err := replica.ApplierWaitsForLock(l.Context())
			return err == nil && waits
		}, true)
		l.must(replica.Repoint(l.within(patience), primary.asSource(), mysql.RepointOptions{}))
		l.must(holder.Close())
		becomes(l, "the rows", replica.rows, "1 2")
		becomes(l, "the threads", replica.threads, "yes yes")
	}},

	{"empty transactions skip the originals", func(l *lab) {
		if !l.isMySQL() {
			l.Skip("MariaDB has no gtid_next")
		}
		primary, replica := l.newBacklog()
		l.must(replica.InjectEmptyTransactions(l.Context(), primary.gtids(2)))
		is(l, "the GTIDs", replica.executed(), primary.gtids(2))
		replica.applyBacklog(false)
	}},

	{"relay_log_recovery discards the relay log", func(l *lab) {
		_, replica := l.newBacklog()
		replica.process.Kill()
		replica.start("--skip-slave-start", "--relay-log-recovery")
		replica.applyBacklog(false)
	}},

	{"offline_mode disconnects replicas", func(l *lab) {
		primary, replica := l.newPair()
		l.must(primary.SetOfflineMode(l.Context()))
		becomes(l, "the threads", replica.threads, either(l, "connecting/3032 yes", "yes yes"))
	}},

	{"the source's id after a change of the source", func(l *lab) {
		primary, replica := l.newPair()
		id := func() string {
			return replica.column(either(l, "Source_Server_Id", "Master_Server_Id"), "SHOW REPLICA STATUS")
		}
		replica.exec("STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_PORT = 1")
		is(l, "after a change", id(), either(l, "0", "1"))
		replica.exec("RESET REPLICA ALL", fmt.Sprint("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = ", primary.port))
		is(l, "after a reset", id(), either(l, "0", "1"))
	}},

	{"a source lists a replica until a write to it fails", func(l *lab) {
		primary, replica := l.newPair()
		attached := func() int { return len(primary.probe().Attached) }
		replica.process.Kill()
		l.pause()
		is(l, "the attached replicas", attached(), 1)
		id := 1
		becomes(l, "the attached replicas", func() int { id++; primary.insert(id); return attached() }, 0)
	}},

	{"heartbeats prevent a timeout", func(l *lab) {
		primary, replica := l.newNode(), l.newNode()
		dumpThread := func() string {
			return primary.value("SELECT MAX(ID) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'")
		}
		replica.exec("SET GLOBAL replica_net_timeout = 1")
		for heartbeat, reconnects := range map[string]bool{"0.2": false, "30": true} {
			config := primary.asSource()
			config.Heartbeat = heartbeat
			replica.replicate(config)
			becomes(l, "the threads", replica.threads, "yes yes")
			l.pause()
			first := dumpThread()
			time.Sleep(2500 * time.Millisecond)
			is(l, "it reconnects with a heartbeat of "+heartbeat, dumpThread() != first, reconnects)
		}
	}},
}
