//go:build proof

package containers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/watchdog/sys/retry"
)

const (
	simpleSecret = "passwordpassword"
	nextSecret   = "47be0a91d5c38f62e17a9c04b6d2f8355a1e7c90d43b68f2a0c57e19b8d46f23"
	// account is what a server has of the replication account's password.
	account = "SELECT HEX(authentication_string) FROM mysql.user WHERE user='resilver_replica'"
)

func TestSecretMariaDB(t *testing.T) { runSecretLifeCycle(t, "mariadb") }

func TestSecretMySQL(t *testing.T) { runSecretLifeCycle(t, "mysql") }

// runSecretLifeCycle changes a cluster's secret in several ways. Each part continues from the previous one.
func runSecretLifeCycle(t *testing.T, engine string) {
	c := up(t, engine, simpleSecret)
	for _, part := range []func(*cluster){weakSecretIsRefused, existingWeakSecretKeepsWorking, secretIsRotatedOnline, primaryHasAnotherSecret, accountIsAltered} {
		if part(c); t.Failed() {
			return
		}
	}
}

func weakSecretIsRefused(c *cluster) {
	c.t.Log("no cluster is begun with a simple secret")
	c.awaitOutput("db1", "status", "Raft leader (unrelated to the primary): db")
	for _, node := range []string{"db1", "db2", "db3"} {
		c.awaitLog(c.container(node), "cannot create a new cluster with the secret in /run/secrets/cluster")
	}
	c.awaitOutput("db1", "status", "replace it with the output of `openssl rand -hex 32`, and restart all nodes")
	if made := c.docker("exec", c.container("db1"), "ls", "/var/lib/mysql"); made != "" {
		c.t.Errorf("data were made: %s", made)
	}
	c.restartAll(madeSecret)
	c.sql("db1", "CREATE DATABASE IF NOT EXISTS shop", "CREATE TABLE "+table+" (id INT PRIMARY KEY AUTO_INCREMENT, n INT)")
	c.requireWriteReplicates("db1")
}

func existingWeakSecretKeepsWorking(c *cluster) {
	c.t.Log("a cluster that has a simple secret goes on, and is told")
	before := c.sql("db1", account)
	c.restartAll(simpleSecret)
	c.eventually("the account is of that secret", func() error {
		if c.sql("db1", account) == before {
			return errors.New("it is as before")
		}
		return nil
	})
	c.requireWriteReplicates("db1")
	for _, command := range []string{"status", "doctor"} {
		c.awaitOutput("db2", command, "anyone who can connect to a node could guess it")
	}
}

func secretIsRotatedOnline(c *cluster) {
	c.t.Log("the secret is changed under writes, while db3 is off")
	if said, _ := c.resilver("db1", "node", "remove", "--force", "db4"); !strings.Contains(said, "NOT revoked yet") {
		c.t.Errorf("node remove says %s", said)
	}
	c.requireCleanStop("db3")
	for _, node := range []string{"db1", "db2"} { // db3 may have led, and a primary with a lease does not
		c.awaitOutput(node, "status", "Raft leader (unrelated to the primary): db2")
	}
	gossipKey := ""
	c.eventually("the removal has changed the gossip key, to one that the removed node could fetch", func() (err error) {
		if gossipKey = c.gossipKey("db1"); !strings.Contains(gossipKey, "#") {
			err = errors.New("it is that of the file")
		}
		return err
	})
	old := c.docker("exec", c.container("db1"), "cat", "/run/resilver/keys/replication.password")
	session := c.asReplica("db2", "db1", old, "SELECT SLEEP(600)")
	if err := session.Start(); err != nil {
		c.t.Fatal(err)
	}
	started := c.docker("inspect", "--format", "{{.State.StartedAt}}", c.container("db1"), c.container("db2"))
	served := c.watchAvailability("db1", "db2")
	c.write("secrets/cluster", simpleSecret+"\nnew: "+nextSecret+"\n")
	c.awaitOutput("db2", "status", "a new secret is valid, and the old one is not revoked yet")
	began := time.Now()
	said, err := c.resilver("db2", "secret", "end")
	c.t.Logf("after %s: %s", time.Since(began).Round(time.Second), said)
	if served(); err != nil || !strings.Contains(said, "db3 missed the rotation") {
		c.t.Fatal(err)
	}
	if now := c.docker("inspect", "--format", "{{.State.StartedAt}}", c.container("db1"), c.container("db2")); now != started || c.gossipKey("db1") == gossipKey {
		c.t.Error("a container was restarted, or the gossip key is as it was")
	}
	cut := time.AfterFunc(stopLimit, func() { _ = session.Process.Kill() })
	if err := session.Wait(); !cut.Stop() || err == nil {
		c.t.Errorf("a session of the old password has outlasted it: %v", err)
	}
	for _, node := range []string{"db1", "db2"} {
		if out, err := c.asReplica("db2", node, old, "SELECT 1").CombinedOutput(); err == nil || !strings.Contains(string(out), "1045") {
			c.t.Errorf("the old password at %s: %s", node, out)
		}
	}

	c.t.Log("db4, which was removed, stays out, and db3 comes back")
	removed := c.docker("run", "--detach", "--network", c.project+"_default", "--hostname", "db4", "--env", "RESILVER_SECRET="+simpleSecret,
		"--env", "RESILVER_CLUSTER_NAME=orders", "--env", "RESILVER_CLUSTER_JOIN=db1:7373,db2:7373,db3:7373", c.image)
	defer c.docker("rm", "--force", "--volumes", removed)
	c.awaitLog(removed, "the secret of db4, in RESILVER_SECRET, differs from that of db1, db2")
	c.write("secrets/cluster", nextSecret+"\n")
	c.compose("start", "db3")
	c.requireWriteReplicates("db1")
	if said, _ := c.resilver("db1", "node", "list"); strings.Contains(said, "has joined again") {
		c.t.Errorf("the removed node has joined:\n%s", said)
	}
	c.eventually("a copy of another's accounts is rehearsed", func() error {
		if said, err := c.resilver("db3", "drill", "--follow"); err != nil {
			return fmt.Errorf("%w: %s", err, said)
		}
		return nil
	})
}

func primaryHasAnotherSecret(c *cluster) {
	c.t.Log("the primary is restarted with another secret")
	c.docker("exec", c.container("db2"), "resilver", "config", "set", "policy.failover_after=10m") // it is to stay that
	c.awaitOutput("db2", "status", "failover: after 600 s")
	accounts := "SELECT user, host, HEX(authentication_string) FROM mysql.user ORDER BY 1, 2"
	before, file := c.sql("db1", accounts), filepath.Join(c.dir, "secrets/cluster")
	if err := os.Rename(file, file+".kept"); err != nil { // which the others have mounted
		c.t.Fatal(err)
	}
	c.write("secrets/cluster", madeSecret)
	c.compose("restart", "db1")
	c.awaitLog(c.container("db1"), "the secret of db1, in /run/secrets/cluster, differs from that of db2, db3")
	c.awaitOutput("db1", "status", "differs from that of db2, db3")
	c.awaitOutput("db3", "status", "db1 has a different secret and is excluded from the cluster")
	c.awaitOutput("db1", "status", "resilver open --no-majority")
	c.docker("exec", c.container("db1"), "resilver", "open", "--no-majority")
	c.eventually("db1 takes writes", func() error {
		_, err := c.trySQL("db1", "INSERT INTO "+table+" (n) VALUES (0)")
		return err
	})
	if c.awaitEqualRows("db1"); c.sql("db1", accounts) != before {
		c.t.Error("an account was changed")
	}
	if err := os.Rename(file+".kept", file); err != nil {
		c.t.Fatal(err)
	}
}

func accountIsAltered(c *cluster) {
	c.t.Log("the replication account is altered at the primary, which is restarted, and lost")
	c.sql("db1", "ALTER USER resilver_replica IDENTIFIED BY 'Of-an-operator-1'")
	c.compose("restart", "db1")
	c.requireWriteReplicates("db1")
	c.sql("db2", append(c.engine.open, "SET sql_log_bin=0", "ALTER USER resilver_replica IDENTIFIED BY 'Of-an-operator-2'", c.engine.close)...)
	password := c.docker("exec", c.container("db1"), "cat", "/run/resilver/keys/replication.password")
	c.eventually("the account is the same on all nodes", func() error {
		for _, node := range []string{"db1", "db2", "db3"} {
			if out, err := c.asReplica("db3", node, password, "SELECT 1").CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w: %s", node, err, out)
			}
		}
		return nil
	})
	c.awaitOutput("db3", "doctor --all", "replication-account")
	c.awaitOutput("db3", "doctor", "nothing to fix")
	c.requireCleanStop("db1")
	c.sql("db2", c.engine.promote...)
	c.docker("exec", c.container("db2"), "resilver", "accept", "--role-only", "db2")
	c.compose("start", "db1")
	c.requireWriteReplicates("db2")
}

// restartAll changes the secret by restarting all nodes with the new one.
func (c *cluster) restartAll(secret string) {
	c.t.Helper()
	c.compose("stop")
	c.write("secrets/cluster", secret+"\n")
	c.compose("start")
	c.awaitHealthy("db1")
}

// requireWriteReplicates waits until all nodes are healthy, and have a new row from the primary.
func (c *cluster) requireWriteReplicates(primary string) {
	c.t.Helper()
	c.awaitHealthy(primary)
	c.sql(primary, "INSERT INTO "+table+" (n) VALUES (0)")
	c.awaitEqualRows(primary)
}

func (c *cluster) resilver(node string, args ...string) (string, error) {
	out, err := exec.CommandContext(c.t.Context(), "docker", append([]string{"exec", c.container(node), "resilver"}, args...)...).CombinedOutput()
	return string(out), err
}

// awaitOutput waits until a command on a node prints a text.
func (c *cluster) awaitOutput(node, command, text string) {
	c.t.Helper()
	c.eventually(node+" says "+text, func() error {
		if said, _ := c.resilver(node, strings.Fields(command)...); !strings.Contains(said, text) {
			return errors.New(said)
		}
		return nil
	})
}

// awaitLog waits until the log of a container has a text.
func (c *cluster) awaitLog(container, text string) {
	c.t.Helper()
	c.eventually("the log says "+text, func() error {
		if !strings.Contains(c.docker("logs", container), text) {
			return errors.New("it does not")
		}
		return nil
	})
}

func (c *cluster) gossipKey(node string) string {
	c.t.Helper()
	return c.docker("exec", c.container(node), "sh", "-c", `cat "$(resilver node key)"`)
}

// asReplica returns a command that runs a statement with the replication account, from one node on another's server.
func (c *cluster) asReplica(from, at, password, statement string) *exec.Cmd {
	return exec.CommandContext(c.t.Context(), "docker", "exec", "--env", "MYSQL_PWD="+password, c.container(from),
		c.engine.client, "--host="+at, "--user=resilver_replica", "--skip-reconnect", "--execute", statement)
}

// watchAvailability writes to the primary until the returned function is called. Every row must be accepted and soon
// reach the replica, both sidecars must keep their quorum, and the primary must pass its health check.
func (c *cluster) watchAvailability(primary, replica string) (end func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var runs sync.WaitGroup
	runs.Go(func() {
		rounds, longest := 0, time.Duration(0)
		for ; retry.Wait(ctx, 100*time.Millisecond) == nil; rounds++ {
			id, err := c.trySQL(primary, "INSERT INTO "+table+" (n) VALUES (1)", "SELECT LAST_INSERT_ID()")
			written := time.Now()
			if err == nil {
				err = retry.Until(c.t.Context(), stopLimit, 50*time.Millisecond, func() (bool, error) {
					if got, err := c.trySQL(replica, "SELECT id FROM "+table+" WHERE id="+id); got != id {
						return false, errors.Join(errors.New("the replica stands still"), err)
					}
					return true, nil
				})
			}
			longest = max(longest, time.Since(written))
			for _, node := range []string{primary, replica} {
				if said, _ := c.resilver(node, "status", "-o", "json"); !strings.Contains(said, `"quorum": true`) || !strings.Contains(said, "\"writes\": {\n    \"node\": \""+primary) {
					err = errors.Join(err, errors.New(said))
				}
			}
			if err != nil {
				c.t.Errorf("round %d: %v", rounds, err)
			}
		}
		c.t.Logf("%d rounds of a write and a look; a row was seen at the replica after %s at most", rounds, longest.Round(time.Millisecond))
	})
	end = func() { cancel(); runs.Wait() }
	c.t.Cleanup(end)
	return end
}
