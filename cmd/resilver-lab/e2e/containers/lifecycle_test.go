//go:build proof

package containers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	table = "shop.orders"
	// stopLimit is what docker gives a container before it kills it.
	stopLimit = 10 * time.Second
)

func TestContainersMariaDB(t *testing.T) { runLifeCycle(t, "mariadb") }

// TestContainersMySQL imitates the official mysql image. The other MySQL tests use an image without an entrypoint.
func TestContainersMySQL(t *testing.T) { runLifeCycle(t, "official-mysql") }

// runLifeCycle loses a row, rolls a replica back, loses the primary's host with its volumes, kills a container, and
// brings a former primary back. Each time, all nodes must end healthy with the same rows.
func runLifeCycle(t *testing.T, engine string) {
	c := up(t, engine, madeSecret)
	c.awaitHealthy("db1")
	c.sql("db1", "CREATE DATABASE IF NOT EXISTS shop", "CREATE TABLE "+table+" (id INT PRIMARY KEY AUTO_INCREMENT, n INT)",
		"INSERT INTO "+table+" (n) VALUES (1), (2), (3), (4), (5)")
	c.awaitEqualRows("db1")
	c.awaitOutput("db1", "history", "provision")
	c.checkStatusPage("db1")
	c.checkOrphansAreReaped("db1")
	c.checkPasswordsAreHidden("db1")
	c.checkOOMScores("db1")
	if got := c.docker("exec", c.container("db3"), "stat", "--dereference", "--printf=%U %F;", "/run", "/run/mysql.sock"); got != "root directory;mysql socket;" {
		t.Errorf("/run and the socket named there are %s", got)
	}

	t.Log("a row is lost on db3")
	c.sql("db3", append(c.engine.open, "SET sql_log_bin=0", "DELETE FROM "+table+" WHERE id=3")...)
	c.sql("db1", "UPDATE "+table+" SET n=n+10")
	c.awaitEqualRows("db1")

	t.Log("db3 is rebuilt, rolled back, and wiped")
	// A datadir that the official mysql image has used contains this link.
	c.docker("exec", "--user", "mysql", c.container("db3"), "ln", "-s", "/var/run/mysqld/mysqld.sock", "/var/lib/mysql/mysql.sock")
	for _, command := range []string{"rebuild", "rollback", "rebuild --wipe-first --override breaker"} {
		if command != "rollback" {
			command += " --override cooldown --override budget-node --override budget-cluster"
		}
		c.eventually(command, func() error {
			_, err := c.resilver("db3", strings.Fields(command+" --follow")...)
			return err
		})
		c.awaitEqualRows("db1")
	}
	c.awaitOutput("db3", "history", "rolled-back")
	c.docker("exec", c.container("db3"), "resilver", "ack")
	c.awaitHealthy("db1")

	t.Log("db1 is lost, and db2 takes over")
	c.awaitOutput("db2", "status", "failover: after 10 s")
	c.docker("exec", c.container("db2"), "resilver", "pause", "--node", "db3", "--reason", "so that it is db2")
	c.requireCleanStop("db1")
	c.awaitOutput("db3", "events", "db2  is the primary now: failover from db1")
	c.awaitOutput("db3", "events", "db1 was shut down")
	c.docker("exec", c.container("db2"), "resilver", "resume", "--node", "db3")
	c.docker("exec", c.container("db2"), "resilver", "config", "set", "policy.failover_after=5m") // restarts are to come
	c.awaitOutput("db2", "status", "failover: after 300 s")
	c.sql("db2", "INSERT INTO "+table+" (n) VALUES (6), (7)")
	c.compose("rm", "--force", "-v", "db1")
	for _, volume := range []string{"_db1", "_db1-state"} {
		c.docker("volume", "rm", c.project+volume)
	}
	c.namesBlockingCheck("db1", "db2")
	c.compose("up", "--detach", "db1")
	c.awaitEqualRows("db2")
	c.awaitHealthy("db2")

	t.Log("the primary's container dies")
	c.killInit("db2")
	c.eventually("db2 takes writes again", func() error {
		_, err := c.trySQL("db2", "INSERT INTO "+table+" (n) VALUES (8)")
		return err
	})
	c.awaitEqualRows("db2")
	c.awaitHealthy("db2")
	c.checkPasswordsAreHidden("db2")
	c.checkOOMScores("db1")

	t.Log("the primary is stopped, db3 takes its place, and it comes back")
	c.requireCleanStop("db2")
	c.sql("db3", c.engine.promote...)
	c.docker("exec", c.container("db3"), "resilver", "accept", "--role-only", "db3")
	before := len(c.docker("logs", c.container("db2")))
	c.compose("start", "db2")
	c.sql("db3", "INSERT INTO "+table+" (n) VALUES (9)")
	c.awaitEqualRows("db3")
	c.awaitHealthy("db3")
	if log := c.docker("logs", c.container("db2")); strings.Contains(log[before:], "made the primary writable") || strings.Contains(log[before:], "set the former primary read-only") {
		t.Error("the old primary came back open to writers")
	}

	t.Log("the primary is switched, and the new one is restarted")
	c.eventually("a switch", func() error {
		if out, err := exec.CommandContext(t.Context(), "docker", "exec", c.container("db2"), "resilver", "switch", "db1").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	c.compose("restart", "db1")
	c.requireWriteReplicates("db1")
	c.awaitEqualRows("db1")
	for _, node := range []string{"db1", "db2", "db3"} {
		c.requireCleanStop(node)
	}
}

// namesBlockingCheck starts an empty node with a setting that prevents its clone. Its log and the status on another
// node must name the safety check.
func (c *cluster) namesBlockingCheck(node, other string) {
	c.t.Helper()
	environ := c.environ
	defer func() { c.environ = environ }()
	c.environ = append(slices.Clone(environ), "RESILVER_REBUILD_STAGING_DIR=/tmp/staging")

	c.compose("up", "--detach", node)
	c.awaitOutput(other, "status", "safety check staging-place blocks provisioning")
	c.awaitLog(c.container(node), "check=staging-place")
	status, _ := c.resilver(other, "status")
	if c.t.Log(status); strings.Contains(status, "being cloned") {
		c.t.Errorf("the status says that %s is being cloned", node)
	}
}

// awaitHealthy waits until Docker reports every container healthy, and primary accepts writes.
func (c *cluster) awaitHealthy(primary string) {
	c.t.Helper()
	c.eventually("all are healthy", func() error {
		for _, node := range c.nodes {
			if is := c.health(node); is != "healthy" {
				return fmt.Errorf("%s is %s", node, is)
			}
			closed, err := c.trySQL(node, "SELECT @@GLOBAL.read_only")
			if err != nil || (closed == "0") != (node == primary) {
				return errors.Join(fmt.Errorf("%s has read_only=%s, and the primary is %s", node, closed, primary), err)
			}
		}
		return nil
	})
}

// awaitEqualRows waits until all nodes have the primary's rows.
func (c *cluster) awaitEqualRows(primary string) {
	c.t.Helper()
	c.eventually("all have the same rows", func() error {
		want, err := c.trySQL(primary, "SELECT * FROM "+table+" ORDER BY id")
		if err != nil {
			return err
		}
		for _, node := range c.nodes {
			if got, err := c.trySQL(node, "SELECT * FROM "+table+" ORDER BY id"); err != nil || got != want {
				return errors.Join(fmt.Errorf("%s has\n%s\nand the primary\n%s", node, got, want), err)
			}
		}
		return nil
	})
}

// requireCleanStop stops a container, whose server must shut down cleanly in time.
func (c *cluster) requireCleanStop(node string) {
	c.t.Helper()
	id, began := c.container(node), time.Now()
	c.docker("stop", "--time", fmt.Sprint(stopLimit.Seconds()), id)
	took := time.Since(began)
	if code := c.docker("inspect", "--format", "{{.State.ExitCode}}", id); code != "0" || took >= stopLimit {
		c.t.Errorf("%s ended after %s with exit code %s", node, took, code)
	}
	if log, err := c.composeIn(context.Background(), "logs", "--no-color", "--tail", "40", node); err != nil || !strings.Contains(strings.ToLower(log), "shutdown complete") {
		c.t.Errorf("%s did not shut its server down: %v\n%s", node, err, log)
	}
	c.t.Logf("%s stopped in %s", node, took.Round(100*time.Millisecond))
}

// killInit kills a container's first process. Docker then restarts the container.
func (c *cluster) killInit(node string) {
	c.t.Helper()
	pid := c.docker("inspect", "--format", "{{.State.Pid}}", c.container(node))
	kill(c.t, pid)
	c.eventually(node+" runs again", func() error {
		if is := c.docker("inspect", "--format", "{{.State.Running}} {{.State.Pid}}", c.container(node)); !strings.HasPrefix(is, "true ") || is == "true "+pid {
			return errors.New(is)
		}
		return nil
	})
}

func kill(t *testing.T, pid string) {
	t.Helper()
	n, err := strconv.Atoi(pid)
	if err == nil && n > 1 {
		err = syscall.Kill(n, syscall.SIGKILL)
	}
	if err != nil {
		t.Fatalf("kill process %s: %v", pid, err)
	}
}

// checkStatusPage opens the page from the host, where it is published only on loopback.
func (c *cluster) checkStatusPage(node string) {
	c.t.Helper()
	address := c.docker("port", c.container(node), "7376")
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+address+"/status.json", nil)
	if err != nil {
		c.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusOK || !strings.HasPrefix(address, "127.0.0.1:") {
		c.t.Errorf("the page of %s at %s: %s", node, address, resp.Status)
	}
}

// checkOrphansAreReaped lets a process exit after its parent, so that only PID 1 can reap it.
func (c *cluster) checkOrphansAreReaped(node string) {
	c.t.Helper()
	orphan := c.docker("exec", c.container(node), "bash", "-c", "sleep 1 >/dev/null & echo $!")
	c.eventually("the orphan is collected", func() error {
		if exec.CommandContext(c.t.Context(), "docker", "exec", c.container(node), "test", "-e", "/proc/"+orphan).Run() == nil {
			return errors.New("process " + orphan + " is still there")
		}
		return nil
	})
}

// checkPasswordsAreHidden searches everything that the server's user can read. It uses the primary, because a replica
// stores the password for its source.
func (c *cluster) checkPasswordsAreHidden(primary string) {
	c.t.Helper()
	id := c.container(primary)
	passwords := c.docker("exec", id, "sh", "-c", "cat /run/secrets/* $(find /run/resilver/keys /var/lib/resilver -maxdepth 1 -name '*password')") + "\n" + appPassword + "\n"
	const search = `grep -rlsF -D skip -f - /run /tmp /etc /var/lib/mysql /var/lib/resilver /var/log /proc/[0-9]*/environ /proc/[0-9]*/cmdline`
	cmd := exec.CommandContext(c.t.Context(), "docker", "exec", "--interactive", "--user", "mysql", id, "env", "-i", "sh", "-c", search)
	cmd.Stdin = strings.NewReader(passwords + "MYSQLD_PARENT_PID=1\n") // which it must find
	out, _ := cmd.CombinedOutput()                                     // not all can be read
	// InnoDB keeps in its pages and logs what a former replica had stored.
	found := slices.DeleteFunc(strings.Fields(string(out)), func(path string) bool {
		return primary != "db1" && (strings.HasSuffix(path, "/mysql.ibd") || strings.Contains(path, "/undo_") || strings.Contains(path, "/#i"))
	})
	environ := "/proc/" + c.pidOf(primary, "--init-file") + "/environ"
	if !slices.Equal(found, []string{environ}) || strings.Contains(c.docker("exec", "--user", "mysql", id, "cat", environ), "PASSWORD") {
		c.t.Errorf("the server's user finds passwords on %s, in %q", primary, found)
	}
}

// pidOf returns the pid of the container's process that has this argument.
func (c *cluster) pidOf(node, argument string) string {
	c.t.Helper()
	path := c.docker("exec", c.container(node), "sh", "-c", "grep -lszE '^"+argument+"(=|$)' /proc/[0-9]*/cmdline; true")
	return strings.TrimSuffix(strings.TrimPrefix(path, "/proc/"), "/cmdline")
}

// checkOOMScores checks that the OOM killer would pick the sidecar, and neither the server nor PID 1, whose death would
// kill the server.
func (c *cluster) checkOOMScores(node string) {
	c.t.Helper()
	of := func(pid string) string {
		return c.docker("exec", c.container(node), "cat", "/proc/"+pid+"/oom_score_adj")
	}
	if first, server, sidecar := of("1"), of(c.pidOf(node, "--init-file")), of(c.pidOf(node, "run")); sidecar != "1000" || server == sidecar || server != first {
		c.t.Errorf("oom_score_adj is %s for the first process, %s for the server and %s for the sidecar", first, server, sidecar)
	}
}
