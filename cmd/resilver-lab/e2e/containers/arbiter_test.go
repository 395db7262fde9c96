//go:build proof

package containers

import (
	"bufio"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/ledger"
)

const arbiter = "arbiter"

// TestArbiterMariaDB runs two servers and an arbiter at default settings. Each part continues from the one before.
func TestArbiterMariaDB(t *testing.T) {
	c := newCluster(t, "mariadb", madeSecret, "compose-arbiter.yaml", "db1", "db2")
	c.issueCredential("run", "--rm", "-T", "db1")
	c.compose("up", "--detach")

	parts := []func(*cluster){arbiterClusterStarts, arbiterHoldsNoPassword, primaryIsKilled, secretIsRotatedWithArbiter, arbiterIsRemovedAndAdded}
	for _, part := range parts {
		part(c)
		if t.Failed() {
			return
		}
	}
}

func arbiterClusterStarts(c *cluster) {
	c.t.Log("two servers and an arbiter start from empty volumes")
	c.awaitProtected("db1")
	c.sql("db1", "CREATE DATABASE IF NOT EXISTS shop", "CREATE TABLE "+table+" (id INT PRIMARY KEY AUTO_INCREMENT, n INT)")
	c.requireWriteReplicates("db1")
	c.awaitOutput(arbiter, "doctor", "nothing to fix")
}

func arbiterHoldsNoPassword(c *cluster) {
	c.t.Log("the arbiter's container has no password and no cluster secret")
	passwords := c.docker("exec", c.container("db1"), "sh", "-c", "cat /run/secrets/* /run/resilver/keys/*password /var/lib/resilver/*password")
	const control = "RESILVER_NODE_ARBITER=true" // shows that the search works
	const search = `grep -rlsF -D skip -f - /run /tmp /etc /var/lib/mysql /var/lib/resilver /proc/1/environ /proc/1/cmdline`

	for patterns, want := range map[string]string{passwords: "", control: "/proc/1/environ"} {
		cmd := exec.CommandContext(c.t.Context(), "docker", "exec", "--interactive", c.container(arbiter), "sh", "-c", search+"; true")
		cmd.Stdin = strings.NewReader(patterns + "\n")
		out, err := cmd.CombinedOutput()
		if found := strings.TrimSpace(string(out)); err != nil || found != want {
			c.t.Errorf("the search found %q, want %q: %v", found, want, err)
		}
	}
	if processes := c.docker("top", c.container(arbiter)); strings.Contains(processes, "mariadbd") || strings.Contains(processes, "fence") {
		c.t.Errorf("the arbiter runs more than resilver:\n%s", processes)
	}

	out, err := c.composeIn(c.t.Context(), "run", "--rm", "-T", "-e", "RESILVER_SECRET_FILE=", "-e", "RESILVER_SECRET="+madeSecret, arbiter)
	if err == nil || !strings.Contains(out, "an arbiter must not have the cluster secret") {
		c.t.Errorf("an arbiter with the cluster secret: %v\n%s", err, out)
	}
}

func primaryIsKilled(c *cluster) {
	c.t.Log("the primary's container is killed under writes")
	acknowledged := c.writeUntilKilled("db1")
	c.awaitOutput("db2", "status", "the primary db2 is writable")
	c.sql("db2", "INSERT INTO "+table+" (n) VALUES (0)")

	rows, err := ledger.ParseRows(c.sql("db2", "SELECT id FROM "+table+" WHERE n=1"))
	if err != nil {
		c.t.Fatal(err)
	}
	if missing := acknowledged.Missing(rows); len(missing) > 0 {
		c.t.Fatalf("db2 lacks the acknowledged row %d", missing[0].ID)
	}
	c.t.Logf("db2 has all %d acknowledged rows", len(acknowledged))

	// Rolling back an unacknowledged commit waits for policy.broken_for, so crash recovery gets its own deadline.
	c.compose("start", "db1")
	c.eventually("db1 has recovered from the crash", func() error {
		_, err := c.trySQL("db1", "SELECT 1")
		return err
	})
	c.awaitProtected("db2")
	c.requireWriteReplicates("db2")
}

func secretIsRotatedWithArbiter(c *cluster) {
	c.t.Log("the old secret is not revoked while that would exclude the arbiter")
	oldAccount := c.sql("db2", account)
	c.stopsArbiter()
	c.write("secrets/cluster", madeSecret+"\nnew: "+nextSecret+"\n")
	c.awaitOutput("db2", "secret end", "the arbiter arbiter does not respond")
	c.compose("start", arbiter)
	c.awaitOutput("db2", "secret end", "the arbiter arbiter has no credential for the new secret")

	c.t.Log("the secret is rotated while db1 is down, so that the quorum depends on the arbiter")
	c.awaitOutput(arbiter, "status -o json", `"quorum": true`)
	c.requireCleanStop("db1")
	c.issueCredential("exec", "-T", "db2")
	c.awaitOutput("db2", "status", "a new secret is valid, and the old one is not revoked yet")
	if said, err := c.resilver("db2", "secret", "end"); err != nil {
		c.t.Fatalf("secret end: %v\n%s", err, said)
	}
	if c.sql("db2", account) == oldAccount {
		c.t.Error("the replication password has not changed")
	}

	c.write("secrets/cluster", nextSecret+"\n")
	c.compose("start", "db1")
	c.awaitProtected("db2")

	c.t.Log("the arbiter restarts with its credential for both secrets, after the gossip key has changed")
	c.stopsArbiter()
	c.awaitOutput("db2", "status", "DEGRADED")
	c.compose("start", arbiter)
	c.awaitProtected("db2")
	c.requireWriteReplicates("db2")
}

func arbiterIsRemovedAndAdded(c *cluster) {
	c.t.Log("a removed arbiter needs a new credential")
	c.stopsArbiter()
	c.eventually("the arbiter is removed", func() error {
		said, err := c.resilver("db2", "node", "remove", arbiter)
		if err != nil {
			return errors.New(said)
		}
		return nil
	})
	c.compose("rm", "--force", "-v", arbiter)
	c.docker("volume", "rm", c.project+"_arbiter-state")

	c.compose("up", "--detach", arbiter)
	c.awaitLog(c.container(arbiter), "the credential of arbiter is refused by")
	if health := c.health(arbiter); health == "healthy" {
		c.t.Error("the removed arbiter is healthy")
	}

	c.issueCredential("exec", "-T", "db2")
	c.awaitProtected("db2")
	c.requireWriteReplicates("db2")
}

// issueCredential runs `resilver secret arbiter` with the given Compose command, as the manual says.
func (c *cluster) issueCredential(how ...string) {
	c.t.Helper()
	c.write("secrets/arbiter", "") // the shell truncates the file before it runs the command

	var stderr strings.Builder
	cmd := c.composeCommand(c.t.Context(), append(how, "resilver", "secret", "arbiter", arbiter)...)
	cmd.Stderr = &stderr
	credential, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("issue the credential: %v\n%s", err, &stderr)
	}
	c.write("secrets/arbiter", string(credential))
}

// awaitProtected waits until all three members report a healthy cluster that can fail over without data loss.
func (c *cluster) awaitProtected(primary string) {
	c.t.Helper()
	c.awaitHealthy(primary)
	c.eventually("the cluster is healthy and failover is ready", func() error {
		if health := c.health(arbiter); health != "healthy" {
			return fmt.Errorf("the arbiter's container is %s", health)
		}

		for _, node := range []string{"db1", "db2", arbiter} {
			said, _ := c.resilver(node, "status")
			if !strings.Contains(said, "HEALTHY") || !strings.Contains(said, "would be promoted without data loss") || strings.Contains(said, "secret:") {
				return fmt.Errorf("%s says:\n%s", node, said)
			}
		}
		return nil
	})
}

// writeUntilKilled kills a node's container while a client inserts rows, and returns those that were acknowledged.
func (c *cluster) writeUntilKilled(node string) ledger.Commits {
	c.t.Helper()
	const rowsBeforeKill = 200
	const insert = "INSERT INTO " + table + " (n) VALUES (1); SELECT LAST_INSERT_ID();"

	id := c.container(node)
	client := exec.CommandContext(c.t.Context(), "docker", "exec", "--env", "MYSQL_PWD="+c.password, id,
		"sh", "-c", "yes '"+insert+"' | "+c.engine.client+" --user=root --batch --skip-column-names --unbuffered")
	out, err := client.StdoutPipe()
	if err == nil {
		err = client.Start()
	}
	if err != nil {
		c.t.Fatal(err)
	}

	// The client prints a row's id after its commit, and exits at the first error.
	var writes ledger.Ledger
	for lines := bufio.NewScanner(out); lines.Scan(); {
		row, err := strconv.ParseUint(lines.Text(), 10, 64)
		if err != nil {
			c.t.Fatal(err)
		}

		writes.Record(ledger.Commit{ID: row}, nil)
		if writes.Totals().Acknowledged == rowsBeforeKill {
			c.docker("kill", id)
		}
	}

	acknowledged := writes.Commits()
	if err := client.Wait(); len(acknowledged) < rowsBeforeKill {
		c.t.Fatalf("the client stopped after %d rows: %v", len(acknowledged), err)
	}
	return acknowledged
}

// stopsArbiter checks that the arbiter exits cleanly on SIGTERM, before Docker would kill it.
func (c *cluster) stopsArbiter() {
	c.t.Helper()
	id, began := c.container(arbiter), time.Now()
	c.docker("stop", id)

	took := time.Since(began)
	if code := c.docker("inspect", "--format", "{{.State.ExitCode}}", id); code != "0" || took >= stopLimit {
		c.t.Errorf("the arbiter exited after %s with code %s", took, code)
	}
	c.t.Logf("the arbiter stopped in %s", took.Round(100*time.Millisecond))
}
