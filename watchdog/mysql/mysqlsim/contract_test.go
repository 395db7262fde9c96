package mysqlsim_test

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// scenario asserts something that a simulated and a real server must both do.
type scenario struct {
	name string
	run  func(*lab)
}

// TestContract runs every scenario against the simulation and, without -short, against the real engines. If a real
// engine disagrees, the simulation is wrong.
func TestContract(t *testing.T) {
	for _, engine := range []mysqlsim.Engine{mysqlsim.MySQL, mysqlsim.MariaDB} {
		runAll := func(t *testing.T, installed *realEngine) {
			for _, s := range slices.Concat(serverScenarios, replicationScenarios, semiSyncScenarios) {
				t.Run(s.name, func(t *testing.T) {
					t.Parallel()
					s.run(&lab{T: t, engine: engine, real: installed})
				})
			}
		}
		t.Run("simulated/"+string(engine), func(t *testing.T) { runAll(t, nil) })
		t.Run("real/"+string(engine), func(t *testing.T) { runAll(t, findRealEngine(t, engine)) })
	}
}

var serverScenarios = []scenario{
	{"read_only", func(l *lab) {
		n := l.newNode()
		open := n.session("BEGIN", insertSQL(1))
		n.exec("SET GLOBAL super_read_only = ON")
		obs := n.probe()
		is(l, "read-only by a statement", obs.ReadOnly && obs.SuperReadOnly && obs.MadeReadOnly, true)
		l.ends("a client's insert", n.startInsert(2), 1290)
		is(l, "root's insert", n.try(insertSQL(3)), either(l, 1290, 0))
		_, err := open.ExecContext(l.Context(), "COMMIT")
		is(l, "root's open transaction", outcome(err), either(l, 1290, 0))

		l.must(n.SetWritable(l.Context(), nil, func() error { return nil }))
		is(l, "made writable", n.probe().MadeWritable, true)
		n.insert(4)
		is(l, "a duplicate", n.try(insertSQL(4)), 1062)
	}},

	{"the global read lock blocks writers", func(l *lab) {
		n := l.newNode()
		holder := n.session("FLUSH TABLES WITH READ LOCK")
		insert := n.startInsert(1)
		becomes(l, "blocked clients", func() int { return value(l)(n.WaitingCommits(l.Context())) }, 1)
		lock, err := n.PromotionLock(l.Context())
		l.must(err)
		is(l, "the lock is found", lock.Kind != "", true)

		n.exec("SET GLOBAL super_read_only = ON")
		l.must(holder.Close())
		l.ends("the insert", insert, 1290)
	}},

	{"a restart keeps rows and forgets SET GLOBAL", func(l *lab) {
		n := l.newNode()
		n.insert(1)
		n.execUnlogged(insertSQL(2))
		n.exec("SET GLOBAL super_read_only = ON", "SET GLOBAL rpl_semi_sync_source_enabled = ON")
		n.process.Kill()
		n.start()
		obs := n.probe()
		is(l, "a setting has survived", obs.ReadOnly || obs.SemiSync.On || obs.MadeWritable, false)
		is(l, "the GTIDs", obs.Executed, n.gtids(1))

		n.insert(3)
		n.process.Shutdown()
		n.start("--read-only")
		is(l, "the rows", n.rows(), "1 2 3")
		is(l, "the GTIDs", n.executed(), n.gtids(2))
		is(l, "the logs", n.column("Log_name", "SHOW BINARY LOGS"), "binlog.000001 binlog.000002 binlog.000003")
		is(l, "read-only by an option", n.probe().ReadOnly && !n.probe().MadeReadOnly, true)
	}},

	{"logins", func(l *lab) {
		n := l.newNode()
		l.must(mysql.TryLogin(l.Context(), n.asSource()))
		is(l, "a wrong password", outcome(n.open("app", "wrong").Ping()), 1045)
		_, err := n.app.Exec("SET GLOBAL read_only = ON")
		is(l, "a missing privilege", outcome(err), 1227)
		n.exec("ALTER USER repl@'%' ACCOUNT LOCK")
		err = mysql.TryLogin(l.Context(), n.asSource())
		is(l, "a locked account", outcome(err), either(l, 3118, 4151))
		is(l, "it is a refusal", errors.Is(err, mysql.ErrLoginRefused), true)
	}},

	{"offline and back", func(l *lab) {
		primary, replica := l.newPair()
		ctx := l.Context()
		before, err := replica.AccessState(ctx)
		l.must(err)
		blockers, err := replica.Blockers(ctx)
		l.must(err)
		is(l, "blockers", len(blockers), 0)
		l.must(replica.QuiesceApplier(ctx, func() error { return nil }))
		l.must(replica.StopReceiver(ctx))
		lock, err := replica.TakeOffline(ctx, before)
		l.must(err)
		is(l, "the threads", replica.threads(), either(l, "no no", "no yes"))
		is(l, "a client's login", outcome(replica.app.Ping()), either(l, 3032, 0))
		l.must(lock.Undo(ctx))
		l.must(replica.StartReplica(ctx))
		primary.insert(2)
		becomes(l, "the rows", replica.rows, "1 2")

		var persisted mysql.Persisted
		l.must(replica.PersistOfflineModeLive(ctx, func(p mysql.Persisted) error { persisted = p; return nil }))
		replica.process.Kill()
		replica.start("--read-only")
		is(l, "offline_mode", replica.probe().OfflineMode, l.isMySQL())
		l.must(replica.BringOnline(ctx, persisted, false))
		is(l, "a client's login", outcome(replica.app.Ping()), 0)
	}},

	{"a scheduled event is enabled only where it was created", func(l *lab) {
		primary, replica := l.newPair()
		ctx := l.Context()
		events := []state.Event{{Schema: "shop", Name: "purge_t"}}
		status := func(n *node) func() string {
			return func() string { return n.value("SELECT CONCAT(DEFINER, ' ', STATUS) FROM information_schema.EVENTS") }
		}
		enabled, replicated := "root@localhost ENABLED", "root@localhost "+either(l, "REPLICA_SIDE_DISABLED", "SLAVESIDE_DISABLED")

		const create = "CREATE EVENT shop.purge_t ON SCHEDULE EVERY 1 DAY DO DELETE FROM shop.t WHERE id < 0"
		primary.exec(create)
		is(l, "a duplicate", primary.try(create), 1537)
		is(l, "the primary's event", status(primary)(), enabled)
		becomes(l, "the replica's event", status(replica), replicated)
		is(l, "a change under read_only", replica.try("ALTER EVENT shop.none ENABLE"), either(l, 1290, 1539))

		before := primary.executed()
		l.must(primary.SetEventsEnabled(ctx, events, false))
		is(l, "the GTIDs", primary.executed(), before)
		replica.exec("SET GLOBAL read_only = OFF")
		l.must(replica.SetEventsEnabled(ctx, events, true))
		primary.process.Kill()
		primary.start()
		is(l, "the primary's event after a crash", status(primary)(), replicated)
		is(l, "the replica's event", status(replica)(), enabled)

		primary.exec("ALTER EVENT shop.purge_t ENABLE")
		becomes(l, "the replica's event after a replicated change", status(replica), replicated)
	}},

	{"CLONE copies rows, GTIDs and the source", func(l *lab) {
		if !l.isMySQL() {
			l.Skip("MariaDB has no CLONE statement")
		}
		primary, donor := l.newPair()
		recipient := l.newNode()
		donor.exec("SET GLOBAL super_read_only = OFF")
		donor.execUnlogged("CREATE USER cloner@'%' IDENTIFIED BY 'none'", "GRANT BACKUP_ADMIN ON *.* TO cloner@'%'")
		recipient.execUnlogged("GRANT CLONE_ADMIN, BACKUP_ADMIN ON *.* TO resilver@localhost")
		staging := filepath.Join(recipient.dir, "staging")
		l.must(recipient.Clone(l.Context(), mysql.CloneRequest{Host: "127.0.0.1", Port: donor.port, User: "cloner", Dir: staging}))

		recipient.process.Kill()
		recipient.start("--datadir=" + staging)
		obs := recipient.probe()
		is(l, "the purged GTIDs", obs.Purged, primary.gtids(1))
		is(l, "it has the donor's UUID", obs.ServerUUID == donor.probe().ServerUUID, false)
		is(l, "the threads", recipient.threads(), "no no")
		is(l, "a start without the relay log", recipient.try("START REPLICA"), 1872)
		recipient.exec("RESET REPLICA", "START REPLICA")
		primary.insert(2)
		becomes(l, "the rows", recipient.rows, "1 2")
	}},

	{"a temporary server gets GTIDs and catches up to a position", func(l *lab) {
		primary, temporary := l.newNode(), l.newNode()
		ctx := l.Context()
		primary.insert(1, 2, 3, 4)
		temporary.process.Kill()
		temporary.start("--skip-networking")
		l.must(temporary.SetGTIDExecuted(ctx, primary.gtids(2)))
		is(l, "the purged GTIDs", temporary.probe().Purged, primary.gtids(2))
		l.must(temporary.ConfigureSource(ctx, primary.asSource()))
		l.must(temporary.ReplicateUntil(ctx, "", primary.gtids(3), 10*time.Second))
		is(l, "the rows", temporary.rows(), "3")
		becomes(l, "the threads", temporary.threads, either(l, "yes no", "no no"))
	}},
}

// value returns a function that fails the test on an error, and otherwise passes a count on.
func value(l *lab) func(int, error) int {
	return func(count int, err error) int {
		l.must(err)
		return count
	}
}
