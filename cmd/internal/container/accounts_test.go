package container

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/internal/clustersecret"
	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/accounts"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/statedir"
	"resilver/watchdog/sys/testtier"
)

func TestMain(m *testing.M) {
	lab.RunCleanupProcessIfRequested()
	os.Exit(m.Run())
}

// passwordPrefix is the prefix of all passwords in these tests.
const passwordPrefix = "Hidden-0f-"

// accountCluster is a primary and two replicas that have the accounts of a container, each with an account reconciler.
type accountCluster struct {
	*lab.Cluster
	t               *testing.T
	nodes           []*accountNode
	secretVersion   atomic.Int32
	secretHasQuorum atomic.Bool
	quorumChecks    atomic.Int32 // how often SecretHasQuorum was called
	log             sharedLog
}

type accountNode struct {
	threads *replication.Reconciler
	*lab.Node
	passwordFile string
	db           *mysql.Server
	reconciler   *accounts.Reconciler
}

// sharedLog collects the log output of all reconcilers.
type sharedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *sharedLog) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *sharedLog) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

func passwordOf(what string, n int32) secret.Secret {
	return secret.New(fmt.Sprint(passwordPrefix, what, n))
}

func (c *accountCluster) isMariaDB() bool { return c.Engine() == lab.MariaDB }

func (c *accountCluster) desiredPasswords() accounts.Passwords {
	n := c.secretVersion.Load()
	p := accounts.Passwords{Replication: passwordOf("replica", n)}
	if c.isMariaDB() {
		p.Sidecar = passwordOf("own", n)
	}
	return p
}

func newAccountCluster(t *testing.T, engine string) *accountCluster {
	testtier.Integration(t)
	dir, err := lab.NewDir("accounts")
	must(t, err)
	release, err := lab.StartCleanupProcess(dir)
	must(t, err)
	t.Cleanup(func() { must(t, release()) })
	c := &accountCluster{t: t}
	c.Cluster, err = lab.Up(t.Context(), lab.Options{Engine: engine, Dir: dir, PoolMB: 16, Out: t.Output()})
	must(t, err)
	t.Logf("servers: %s", c.EngineAndVersion())
	t.Cleanup(func() { must(t, c.Close()); t.Logf("the reconcilers logged:\n%s", &c.log) })
	c.secretHasQuorum.Store(true)
	for _, n := range c.Nodes {
		c.nodes = append(c.nodes, c.setUpNode(n))
	}
	c.awaitReplicasInSync()
	for _, n := range c.nodes[1:] {
		change := "CHANGE REPLICATION SOURCE TO SOURCE_USER='%s', SOURCE_PASSWORD='%s'"
		if c.isMariaDB() {
			change = "CHANGE MASTER TO MASTER_USER='%s', MASTER_PASSWORD='%s'"
		}
		c.sql(n, "STOP REPLICA", fmt.Sprintf(change, clustersecret.ReplicationUser, c.desiredPasswords().Replication.Reveal()), "START REPLICA")
	}
	return c
}

// setUpNode runs a container's init script on a server, and creates its account reconciler.
func (c *accountCluster) setUpNode(at *lab.Node) *accountNode {
	t, state := c.t, c.t.TempDir()
	n := &accountNode{Node: at, passwordFile: filepath.Join(state, "own")}
	cfg := config.Default()
	cfg.MySQL.User, cfg.MySQL.PasswordFile = "keeper", n.passwordFile // the lab has an account of the usual name
	cfg.MySQL.Replication.User, cfg.MySQL.Replication.PasswordFile = clustersecret.ReplicationUser, filepath.Join(state, "replica")
	must(t, os.WriteFile(n.passwordFile, []byte(passwordOf("own", 0).Reveal()), 0o600))
	must(t, os.WriteFile(cfg.MySQL.Replication.PasswordFile, []byte(c.desiredPasswords().Replication.Reveal()), 0o600))
	version, err := n.Version(t.Context())
	must(t, err)
	primary, phase, run := at == c.Node(1), boot.PhaseNone, n.ExecUnlogged
	if primary {
		phase, run = boot.PhaseAdopting, n.ExecSQL
	}
	statements, err := (&server{flavor: c.Engine(), version: version}).accountStatements(cfg, phase, lookupIn(nil))
	must(t, err)
	neverExpire := mysql.PasswordExpiry{User: clustersecret.ReplicationUser, Host: "%"}.NeverExpireSQL()
	if !primary && strings.Contains(strings.Replace(strings.Join(statements, ";"), neverExpire, "", 1), clustersecret.ReplicationUser) {
		t.Error("a later start changes more of the replication account than its expiry")
	}
	if c.isMariaDB() {
		statements = append(statements, "SET SESSION sql_log_bin=0", "INSTALL SONAME 'simple_password_check'")
	}
	must(t, run(t.Context(), statements...))

	log := slog.New(slog.NewTextHandler(&c.log, nil)).With("node", n.Name)
	n.db, err = mysql.Open(mysql.Options{Socket: n.Socket, User: cfg.MySQL.User, Timeout: 10 * time.Second, Logger: log,
		Passwords: func() []secret.Secret {
			return accounts.CandidatePasswords(n.passwordFile, c.desiredPasswords().Sidecar)
		}})
	must(t, err)
	t.Cleanup(func() { must(t, n.db.Disconnect()) })
	n.threads = replicationtest.Reconciler(mysqld.LiveServer{Server: n.db}, state)
	n.reconciler, err = accounts.New(accounts.Options{
		Replication: n.threads, TryLogin: mysql.TryLogin,
		Server: n.db, Source: mysqld.LiveServer{Server: n.db}.SourceConfig, Files: &statedir.Dir{Path: state, Logger: log}, User: clustersecret.ReplicationUser, SidecarPasswordFile: n.passwordFile, Logger: log,
		DesiredPasswords: c.desiredPasswords, IsPrimary: func() bool { return primary },
		SecretHasQuorum: func(context.Context) bool { c.quorumChecks.Add(1); return c.secretHasQuorum.Load() },
		NodesWithWrongAccount: func(context.Context) (names []string) {
			for _, other := range c.nodes[1:] {
				if other.reconciler.State().AccountDiffers {
					names = append(names, other.Name)
				}
			}
			return names
		},
	})
	must(t, err)
	return n
}

func (c *accountCluster) startReconcilers(nodes ...*accountNode) {
	for _, n := range nodes {
		ended := make(chan error, 1)
		go func() { ended <- n.reconciler.Run(c.t.Context()) }()
		c.t.Cleanup(func() { must(c.t, <-ended) })
	}
}

func (c *accountCluster) sql(n *accountNode, statements ...string) {
	c.t.Helper()
	must(c.t, n.ExecSQL(c.t.Context(), statements...))
}

func (c *accountCluster) waitUntil(what string, holds func() (bool, string)) {
	c.t.Helper()
	must(c.t, lab.Poll(c.t.Context(), 30*time.Second, 50*time.Millisecond, what, func(context.Context) (bool, string) { return holds() }))
}

// awaitPending waits until the pending work of each node mentions words. If words is empty, it waits until nothing is
// pending and the replication account is verified.
func (c *accountCluster) awaitPending(words string, nodes ...*accountNode) {
	c.t.Helper()
	for _, n := range nodes {
		c.waitUntil(fmt.Sprintf("%s to have %q pending", n.Name, words), func() (bool, string) {
			s := n.reconciler.State()
			if words != "" {
				return strings.Contains(s.Pending, words), s.Pending
			}
			return s.Pending == "" && !s.AccountDiffers && !s.AccountVerifiedAt.IsZero(), fmt.Sprintf("%+v", s)
		})
	}
}

func (c *accountCluster) executed(n *accountNode) string {
	c.t.Helper()
	set, err := n.ExecutedGTIDs(c.t.Context())
	must(c.t, err)
	return set
}

// awaitReplicasInSync waits until the replicas have exactly the primary's transactions.
func (c *accountCluster) awaitReplicasInSync() {
	c.t.Helper()
	for _, n := range c.nodes[1:] {
		must(c.t, n.WaitReplicating(c.t.Context(), time.Minute))
		c.waitUntil(n.Name+" to have what the primary has", func() (bool, string) { return c.executed(n) == c.executed(c.nodes[0]), c.executed(n) })
	}
}

func (c *accountCluster) login(n *accountNode, password secret.Secret) error {
	return mysql.TryLogin(c.t.Context(), mysql.SourceConfig{Host: n.Address, Port: n.Port, User: clustersecret.ReplicationUser, Password: password, GetSourcePublicKey: true})
}

// awaitDesiredPassword waits until the replication account can log in to every node with the desired password.
func (c *accountCluster) awaitDesiredPassword() {
	c.t.Helper()
	c.awaitReplicasInSync()
	for _, n := range c.nodes {
		c.waitUntil(n.Name+" to take the wanted password", func() (bool, string) {
			err := c.login(n, c.desiredPasswords().Replication)
			return err == nil, fmt.Sprint(err)
		})
	}
	c.awaitPending("", c.nodes...)
	c.awaitReplicasInSync()
}

// awaitThreads waits for a state of replication. want lists Replica_IO_Running, Replica_SQL_Running and Last_SQL_Errno.
func (c *accountCluster) awaitThreads(n *accountNode, want string) {
	c.t.Helper()
	c.waitUntil(n.Name+"'s threads to be "+want, func() (bool, string) {
		s, err := n.ReplicaStatus(c.t.Context())
		is := s["Replica_IO_Running"] + " " + s["Replica_SQL_Running"] + " " + s["Last_SQL_Errno"]
		return is == want, fmt.Sprint(is, err)
	})
}

// TestAccountsAreReconciled runs the reconciler with only the privileges that a container grants. MariaDB has a
// password validation plugin loaded.
func TestAccountsAreReconciled(t *testing.T) {
	for _, engine := range lab.Engines() {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			c := newAccountCluster(t, engine)
			for _, step := range []func(){c.testAccountChangedOnReplicas, c.testAccountChangedOnPrimary, c.testSecretRotation, c.testStoppedThreads, c.testRelayLogsAreKept, c.testLockoutUnderSemiSync, c.testNoPasswordIsLogged} {
				step()
			}
		})
	}
}

func (c *accountCluster) testAccountChangedOnReplicas() {
	must(c.t, c.nodes[1].ExecUnlogged(c.t.Context(), "DROP USER "+clustersecret.ReplicationUser))
	must(c.t, c.nodes[2].ExecUnlogged(c.t.Context(), "ALTER USER "+clustersecret.ReplicationUser+" IDENTIFIED BY 'An0ther-one'"))
	c.startReconcilers(c.nodes[1:]...)
	c.awaitPending("is missing", c.nodes[1])
	c.awaitPending("has a different password", c.nodes[2])
	c.startReconcilers(c.nodes[0]) // the primary checks the replicas' accounts at once, and rarely afterwards
	c.awaitDesiredPassword()
}

func (c *accountCluster) testAccountChangedOnPrimary() {
	for _, change := range []string{"ALTER USER %s IDENTIFIED BY 'An0ther-one'", "DROP USER %s", "REVOKE REPLICATION SLAVE ON *.* FROM %s"} {
		c.sql(c.nodes[0], fmt.Sprintf(change, clustersecret.ReplicationUser))
		c.awaitDesiredPassword()
	}
	retain := " RETAIN CURRENT PASSWORD" // which testSecretRotation would find
	if c.isMariaDB() {
		retain = ""
	}
	c.sql(c.nodes[0], "ALTER USER "+clustersecret.ReplicationUser+" IDENTIFIED BY 'An0ther-one'"+retain+" REQUIRE X509 ACCOUNT LOCK")
	c.waitUntil("four warnings", func() (bool, string) {
		return strings.Count(c.log.String(), "RESILVER_MYSQL_REPLICATION_USER") == 4, ""
	})
	c.sql(c.nodes[0], "ALTER USER "+clustersecret.ReplicationUser+" REQUIRE NONE")
	if err := c.login(c.nodes[0], c.desiredPasswords().Replication); !errors.Is(err, mysql.ErrLoginRefused) {
		c.t.Errorf("the operator's lock is gone: %v", err)
	}
	c.sql(c.nodes[0], "ALTER USER "+clustersecret.ReplicationUser+" ACCOUNT UNLOCK")
	c.awaitDesiredPassword()
}

// testSecretRotation changes the secret under write load, while db3 is down, and at first without a quorum.
func (c *accountCluster) testSecretRotation() {
	t, ctx, on, off := c.t, c.t.Context(), c.nodes[:2], c.nodes[2]
	old := c.desiredPasswords()
	stays, err := sql.Open("mysql", fmt.Sprintf("%s:%s@unix(%s)/", clustersecret.ReplicationUser, old.Replication.Reveal(), on[1].Socket))
	must(t, err)
	defer func() { _ = stays.Close() }()
	session, err := stays.Conn(ctx)
	must(t, err)
	defer func() { _ = session.Close() }()
	must(t, off.Kill(ctx, lab.Mysqld))

	before, asked := c.executed(on[0]), c.quorumChecks.Load()
	c.secretHasQuorum.Store(false)
	c.secretVersion.Add(1)
	if on[0].reconciler.State().Pending == "" {
		t.Error("all is done before anything was")
	}
	c.awaitPending("waiting for a quorum", on[0])
	c.awaitPending("has not replicated", on[1])
	c.waitUntil("more passes", func() (bool, string) { return c.quorumChecks.Load() > asked+1, "" })
	for _, n := range on {
		if own := accounts.CandidatePasswords(n.passwordFile, c.desiredPasswords().Sidecar)[0]; c.executed(n) != before || c.login(n, old.Replication) != nil || own != passwordOf("own", 0) {
			t.Errorf("%s was changed without a majority", n.Name)
		}
	}

	load, err := c.StartLoad(ctx, 100)
	must(t, err)
	c.secretHasQuorum.Store(true)
	var ran time.Time
	var stood time.Duration
	c.waitUntil("the change", func() (bool, string) {
		if runs, _ := on[1].IsReplicating(ctx); runs || ran.IsZero() {
			ran = time.Now()
		}
		stood = max(stood, time.Since(ran))
		pending := on[0].reconciler.State().Pending + on[1].reconciler.State().Pending
		return pending == "", pending
	})
	if t.Log("the replica stood for", stood); stood > 5*time.Second {
		t.Error("that is more than the restart of its threads")
	}
	if session.PingContext(ctx) == nil {
		t.Error("a session of the old password goes on")
	}
	_, err = load.Stop()
	must(t, err)

	must(t, off.StartServer(ctx))
	c.awaitDesiredPassword()
	for _, n := range c.nodes {
		if err := c.login(n, old.Replication); !errors.Is(err, mysql.ErrLoginRefused) {
			t.Errorf("the old password at %s: %v", n.Name, err)
		}
		if !c.isMariaDB() {
			continue
		}
		if logins := accounts.CandidatePasswords(n.passwordFile, c.desiredPasswords().Sidecar); !slices.Equal(logins, []secret.Secret{c.desiredPasswords().Sidecar}) {
			t.Errorf("%s has %d passwords of its own, or another", n.Name, len(logins))
		}
		// As after a crash between the server and the file.
		db, err := mysql.Open(mysql.Options{Socket: n.Socket, User: "keeper", Timeout: 10 * time.Second, Logger: slog.New(slog.DiscardHandler),
			Passwords: func() []secret.Secret { return []secret.Secret{old.Sidecar, c.desiredPasswords().Sidecar} }})
		must(t, err)
		_, err = db.ExecutedGTIDs(ctx)
		must(t, errors.Join(err, db.Disconnect()))
	}
}

// disconnectReplicas kills the replicas' connections once the primary has the desired password.
func (c *accountCluster) disconnectReplicas() {
	c.waitUntil("the primary's account", func() (bool, string) { return c.login(c.nodes[0], c.desiredPasswords().Replication) == nil, "" })
	ids, err := c.nodes[0].db.SessionsOf(c.t.Context(), clustersecret.ReplicationUser)
	must(c.t, err)
	must(c.t, c.nodes[0].db.KillSessions(c.t.Context(), ids)) // as its reconciler would, ten seconds later
}

func (c *accountCluster) awaitStoredPassword(n *accountNode) {
	c.t.Helper()
	c.waitUntil(n.Name+" to store the wanted password", func() (bool, string) {
		source, err := mysqld.LiveServer{Server: n.db}.SourceConfig(c.t.Context())
		return source.Password == c.desiredPasswords().Replication && !strings.Contains(n.reconciler.State().Pending, "source "), fmt.Sprint(n.reconciler.State(), err)
	})
}

func (c *accountCluster) testStoppedThreads() {
	c.sql(c.nodes[1], "STOP REPLICA") // as by a sidecar that was killed in the middle of a change
	must(c.t, c.nodes[1].threads.Adopt(replication.Password, replication.Both).Release(c.t.Context()))
	c.awaitThreads(c.nodes[1], "Yes Yes 0")

	c.sql(c.nodes[1], "STOP REPLICA SQL_THREAD")
	c.sql(c.nodes[2], "STOP REPLICA IO_THREAD")
	c.secretVersion.Add(1)
	c.disconnectReplicas()
	c.awaitStoredPassword(c.nodes[1])
	c.awaitThreads(c.nodes[1], "Yes No 0")
	c.awaitPending("an operator stopped the I/O thread", c.nodes[2])
	c.awaitThreads(c.nodes[2], "No Yes 0")
	c.sql(c.nodes[1], "START REPLICA SQL_THREAD")
	c.sql(c.nodes[2], "START REPLICA IO_THREAD")
	c.awaitDesiredPassword()
}

// testRelayLogsAreKept changes the password while db2's relay logs hold transactions that the primary has purged, and
// while db3's applier has stopped at an error in a later transaction.
func (c *accountCluster) testRelayLogsAreKept() {
	ctx, primary, behind, broken := c.t.Context(), c.nodes[0], c.nodes[1], c.nodes[2]
	c.sql(behind, "STOP REPLICA SQL_THREAD")
	c.sql(primary, "CREATE DATABASE purged", "CREATE TABLE purged.t (id INT PRIMARY KEY)", "FLUSH BINARY LOGS")
	must(c.t, behind.WaitReceived(ctx, c.executed(primary)))
	must(c.t, primary.PurgeLogs(ctx, time.Minute))
	must(c.t, broken.WaitExecuted(ctx, c.executed(primary), time.Minute))
	must(c.t, broken.ExecUnlogged(ctx, "INSERT INTO purged.t VALUES (1)"))
	c.sql(primary, "INSERT INTO purged.t VALUES (1)")
	c.awaitThreads(broken, "Yes No 1062")
	c.secretVersion.Add(1)
	c.disconnectReplicas()
	c.awaitStoredPassword(broken)
	c.awaitThreads(broken, "Yes No 1062")
	c.awaitPending("would discard relay logs", behind)
	c.sql(behind, "START REPLICA SQL_THREAD")
	must(c.t, broken.ExecUnlogged(ctx, "DELETE FROM purged.t"))
	c.sql(broken, "START REPLICA SQL_THREAD")
	c.awaitDesiredPassword()
}

// testLockoutUnderSemiSync covers replicas that cannot log in until the account is corrected. A logged correction would
// wait for their acknowledgement, and MariaDB would refuse all logins meanwhile.
func (c *accountCluster) testLockoutUnderSemiSync() {
	if !c.isMariaDB() {
		return
	}
	primary, replicas := c.nodes[0], c.nodes[1:]

	c.secretHasQuorum.Store(false)
	c.sql(primary, "ALTER USER "+clustersecret.ReplicationUser+" IDENTIFIED BY 'An0ther-one'")
	c.awaitReplicasInSync()
	for _, n := range replicas {
		c.sql(n, "STOP REPLICA", "SET GLOBAL rpl_semi_sync_slave_enabled=ON")
	}
	c.sql(primary, "SET GLOBAL rpl_semi_sync_master_timeout=3600000", "SET GLOBAL rpl_semi_sync_master_enabled=ON")

	c.secretHasQuorum.Store(true)
	c.waitUntil("the primary to admit replicas", func() (bool, string) {
		err := c.login(primary, c.desiredPasswords().Replication)
		return err == nil, fmt.Sprint(err)
	})
	for _, n := range replicas {
		c.sql(n, "START REPLICA")
	}

	// The primary rewrites the account for others at long intervals.
	must(c.t, lab.Poll(c.t.Context(), 2*time.Minute, time.Second, "the change to be logged", func(context.Context) (bool, string) {
		err := c.login(replicas[0], c.desiredPasswords().Replication)
		return err == nil, fmt.Sprint(err)
	}))
	c.awaitDesiredPassword()
}

func (c *accountCluster) testNoPasswordIsLogged() {
	if strings.Contains(c.log.String(), passwordPrefix) {
		c.t.Error("a reconciler has logged a password")
	}
	for _, n := range c.nodes {
		logs, err := n.QueryRows(c.t.Context(), "SHOW BINARY LOGS")
		must(c.t, err)
		for _, log := range logs {
			if b, err := os.ReadFile(filepath.Join(n.Datadir, log["Log_name"])); err != nil || strings.Contains(string(b), passwordPrefix) {
				c.t.Errorf("%s of %s has a password, or %v", log["Log_name"], n.Name, err)
			}
		}
		if c.isMariaDB() {
			if strict, err := n.QueryValue(c.t.Context(), "SELECT @@strict_password_validation"); strict != "1" {
				c.t.Errorf("strict_password_validation=%s on %s, %v", strict, n.Name, err)
			}
		}
	}
}

// TestDerivedPasswordUnderValidation covers both the first start and a later change, with passwords that have no
// special character.
func TestDerivedPasswordUnderValidation(t *testing.T) {
	c := newAccountCluster(t, lab.MySQL)
	primary := c.nodes[0]
	c.sql(primary, "INSTALL COMPONENT 'file://component_validate_password'")
	first, second, third := secret.New("NoSpecialCharacter1"), secret.New("NoSpecialCharacter2"), secret.New("NoSpecialCharacter3")
	if err := primary.ExecSQL(t.Context(), mysql.CreateReplicationAccountSQL(flavorMySQL, clustersecret.ReplicationUser, first)...); err == nil {
		t.Fatal("the policy accepts the password")
	}

	c.sql(primary, (&server{flavor: flavorMySQL}).replicationAccountStatements(first)...)
	must(t, c.login(primary, first))

	must(t, primary.db.WriteReplicationAccount(t.Context(), clustersecret.ReplicationUser, second))
	must(t, c.login(primary, second))

	must(t, primary.db.WriteReplicationAccountLocally(t.Context(), clustersecret.ReplicationUser, third))
	must(t, c.login(primary, third))
	if c.login(primary, second) == nil {
		t.Error("the previous password still works")
	}
}

func TestReplicationAccountKeepsDefaultPlugin(t *testing.T) {
	for option, wantHash := range map[string]bool{
		"--port=3306":                 true,
		"--authentication-policy=*,,": true,
		"--default-authentication-plugin=caching_sha2_password": true,
		"--default-authentication-plugin=mysql_native_password": false,
		"--authentication-policy=*:mysql_native_password,,":     false,
	} {
		s := &server{flavor: flavorMySQL}
		s.addMissingOptions(sandbox.ParseOptions([]string{option}), "db1")
		if got := s.replicationAccountStatements(secret.New("x"))[0]; strings.Contains(got, "caching_sha2_password") != wantHash {
			t.Errorf("%s: %s", option, got)
		}
	}
}
