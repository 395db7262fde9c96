package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestHeal takes one cluster of each server through what resilver is for: its
// primary is never rebuilt, a broken replica heals itself, and so does one
// whose sidecar dies in the worst moment.
func TestHeal(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	for _, server := range []struct{ engine, series string }{{lab.MySQL, ""}, {lab.MariaDB, "10.11"}, {lab.MariaDB, "11.8"}} {
		t.Run(server.engine+server.series, func(t *testing.T) {
			t.Parallel()
			says := map[string]string{lab.MySQL: "log_error_verbosity=3", lab.MariaDB: "log_warnings=4"}[server.engine]
			c := upWith(t, lab.Options{Engine: server.engine, Server: server.series, Mysqld: []string{says}, Set: map[string]string{"policy.systemic_window": "3s"}})
			refusal(t, c)
			examined(t, c)
			heal(t, c)
			quietGuest(t, c)
			accountsDiffer(t, c)         // which leaves refused logins in the logs
			if server.series != "11.8" { // in no way of its own there
				killedInSwap(t, c)
			}
		})
	}
}

// heal: a replica that lacks a row heals itself under steady writes, and is
// afterwards who it was before. Its metrics say what its history says.
func heal(t *testing.T, c *lab.Cluster) {
	t.Helper()
	n := c.Node(2)
	logs := logsInside(t, n)
	before := identityOf(t, n)
	stopLoad := underLoad(t, c)
	stopPolls := neverWritable(t, n)
	leaveSource(t, c)
	kept := setAtRunTime(t, n)
	breakIt(t, c, n, "row-missing")

	r := healed(t, n, 1)
	kept(r)
	stopPolls()
	stopLoad()
	if st, err := os.Stat(logs); err != nil || !st.IsDir() {
		t.Errorf("the new datadir has no directory for the logs: %v", err)
	}
	before.unchanged(t, n)
	quarantined(t, n, before, r.ID)
	if r.Cause.Class != state.ClassDivergent || r.Cause.Reason != "row-missing" || r.Trigger != "auto" {
		t.Errorf("cause %+v, trigger %s", r.Cause, r.Trigger)
	}
	if len(r.Steps) < 11 || len(r.Guards) == 0 {
		t.Errorf("the history explains too little: %d steps, %d guards", len(r.Steps), len(r.Guards))
	}
	equal(t, c)
	measured(t, c, n)
}

// leaveSource configures a source on the primary, as a failover by hand leaves it.
func leaveSource(t *testing.T, c *lab.Cluster) {
	t.Helper()
	change := map[string]string{
		lab.MySQL:   "CHANGE REPLICATION SOURCE TO SOURCE_HOST='%s', SOURCE_PORT=3306, SOURCE_USER='repl'",
		lab.MariaDB: "CHANGE MASTER TO MASTER_HOST='%s', MASTER_PORT=3306, MASTER_USER='repl'",
	}[c.Engine()]
	must(t, c.Node(1).SQL(t.Context(), fmt.Sprintf(change, c.Node(2).Address)))
}

// setAtRunTime sets a variable of replication, and returns a look at what the
// rebuilt server has of it: the variable itself, and the names of the others.
func setAtRunTime(t *testing.T, n *lab.Node) func(model.Record) {
	t.Helper()
	name := map[string]string{lab.MySQL: "replica_max_allowed_packet", lab.MariaDB: "slave_max_allowed_packet"}[n.Engine()]
	const value = "33554432"
	must(t, n.SQL(t.Context(), "SET GLOBAL "+name+"="+value))
	return func(r model.Record) {
		if now, err := n.Value(t.Context(), "SELECT @@global."+name); err != nil || now != value {
			t.Errorf("%s: %s is %s, it was set to %s: %v", n.Name, name, now, value, err)
		}
		if !slices.Contains(r.LostSettings, "slow_query_log_file") || slices.Contains(r.LostSettings, name) {
			t.Errorf("%s: history says that these are lost: %v", n.Name, r.LostSettings)
		}
	}
}

// logsInside has the server write a log in a directory inside its datadir, of which
// a copy knows nothing, and returns that directory.
func logsInside(t *testing.T, n *lab.Node) string {
	t.Helper()
	dir := filepath.Join(n.Datadir, "logs")
	st, err := os.Stat(n.Datadir)
	must(t, err)
	owner := st.Sys().(*syscall.Stat_t)
	must(t, errors.Join(os.Mkdir(dir, 0o750), os.Chown(dir, int(owner.Uid), int(owner.Gid))))
	must(t, n.SQL(t.Context(), "SET GLOBAL slow_query_log_file='"+filepath.Join(dir, "slow.log")+"'"))
	return dir
}

// quietGuest: the sidecars have left nothing in the servers' error logs, the
// donor's among them. An account that has logged in and just goes is named there. At
// this verbosity MariaDB also tells of each statement that was killed, and one that a
// slow machine does not end in time has to be.
func quietGuest(t *testing.T, c *lab.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		b, err := os.ReadFile(n.ErrorLog)
		must(t, err)
		for line := range strings.Lines(string(b)) {
			if strings.Contains(line, "Aborted connection") && !strings.HasSuffix(strings.TrimSpace(line), "(KILLED)") && (strings.Contains(line, "'unauthenticated'") || strings.Contains(line, "user: 'resilver")) {
				t.Errorf("%s: %s", n.Name, line)
			}
		}
	}
}

// refusal: a person's rebuild of the primary is refused with exit code 3
// and the guard, and nothing happens to it; overriding a guard that nobody may
// override is a mistake of usage, and nothing happens either. A replica is
// refused by the other engine's method.
func refusal(t *testing.T, c *lab.Cluster) {
	t.Helper()
	before := statOf(t, c.Node(1))
	for _, r := range []struct {
		args []string
		code int
	}{
		{[]string{"rebuild"}, 3},
		{[]string{"rebuild", "--from", "db2"}, 3},
		{[]string{"rebuild", "--override", "keep-serving"}, 3},
		{[]string{"rebuild", "--override", "not-primary", "--override", "role-known"}, 2},
	} {
		_, stderr, code, err := c.Node(1).Resilver(t.Context(), r.args...)
		must(t, err)
		if code != r.code || !strings.Contains(stderr, "not-primary") {
			t.Errorf("%v: exit code %d, want %d and the guard not-primary: %s", r.args, code, r.code, stderr)
		}
	}
	other := map[string]string{lab.MySQL: "mariabackup", lab.MariaDB: "clone"}[c.Engine()]
	_, stderr, code, err := c.Node(2).Resilver(t.Context(), "rebuild", "--method", other)
	must(t, err)
	if code != 3 || !strings.Contains(stderr, "versions") {
		t.Errorf("by %s: exit code %d, want 3 with guard versions: %s", other, code, stderr)
	}
	rs, err := c.Node(1).History(t.Context())
	must(t, err)
	if len(rs) != 0 {
		t.Errorf("history has %d rebuilds, want none", len(rs))
	}
	if now := statOf(t, c.Node(1)); now != before {
		t.Errorf("the primary's datadir changed: %v, was %v", now, before)
	}
}

// killedInSwap: a sidecar that dies by SIGKILL right after the exchange,
// with the replica away, heals it when it is started again.
func killedInSwap(t *testing.T, c *lab.Cluster) {
	t.Helper()
	n := c.Node(3)
	before := identityOf(t, n)
	stopLoad := underLoad(t, c)
	stopPolls := neverWritable(t, n) // by whichever sidecar it is healed
	restartWith(t, n, "swap.exchanged=kill")
	breakIt(t, c, n, "row-missing")
	died(t, n)
	notRunning(t, n)
	// Nor does a person start it, by the way that is there for one.
	stdout, stderr, code, err := n.Resilver(t.Context(), "supervise", "--start", "--config", n.Config, "-o", "json")
	must(t, err)
	if code != 3 || !strings.Contains(stderr, "is keeping mysqld stopped") || !strings.Contains(stdout, `"code": "refused"`) {
		t.Errorf("supervise --start in mid-swap: exit code %d: %s%s", code, stderr, stdout)
	}
	notRunning(t, n)

	n.Env()
	must(t, n.StartSidecar())
	r := healed(t, n, 1)
	stopPolls()
	stopLoad()
	before.unchanged(t, n)
	quarantined(t, n, before, r.ID)
	equal(t, c)
	shutDownAndStarted(t, n)
}

// shutDownAndStarted: what was shut down by SHUTDOWN is started again by its
// supervisor where it is asked to.
func shutDownAndStarted(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, n.SQL(t.Context(), "SHUTDOWN"))
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+"'s mysqld to end", func(context.Context) (bool, string) {
		return n.PID(lab.Mysqld) == 0, "it runs"
	}))
	supervisor := n.PID(lab.Supervisor)
	must(t, n.StartServer(t.Context()))
	var said struct {
		Running bool
		PID     int
	}
	must(t, n.Ask(t.Context(), &said, "supervise", "--start", "--config", n.Config))
	if pid := n.PID(lab.Mysqld); pid == 0 || n.PID(lab.Supervisor) != supervisor || !said.Running || said.PID == 0 {
		t.Errorf("%s: mysqld %d under supervisor %d, was %d; it says %+v", n.Name, pid, n.PID(lab.Supervisor), supervisor, said)
	}
	must(t, n.WaitReplicating(t.Context(), time.Minute))
}

// statOf is the identity of a datadir on disk.
func statOf(t *testing.T, n *lab.Node) uint64 {
	t.Helper()
	return identityOfDir(t, n.Datadir)
}

// restartWith starts a node's sidecar anew with a failpoint.
func restartWith(t *testing.T, n *lab.Node, failpoint string) {
	t.Helper()
	must(t, n.StopSidecar(t.Context()))
	n.Env("RESILVER_FAILPOINT=" + failpoint)
	must(t, n.StartSidecar())
}

// died waits until a node's sidecar is gone.
func died(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+"'s sidecar to die", func(ctx context.Context) (bool, string) {
		return n.PID(lab.Sidecar) == 0, present(ctx, n)
	}))
}

// notRunning checks that the start guard keeps mysqld down.
func notRunning(t *testing.T, n *lab.Node) {
	t.Helper()
	deadline := time.Now().Add(3 * time.Second)
	for time.Now().Before(deadline) {
		if pid := n.PID(lab.Mysqld); pid != 0 {
			t.Fatalf("%s: mysqld %d runs in the middle of the swap", n.Name, pid)
		}
		if _, err := os.Stat(n.Socket); err == nil {
			if _, err := n.Value(t.Context(), "SELECT 1"); err == nil {
				t.Fatalf("%s: mysqld answers in the middle of the swap", n.Name)
			}
		}
		select {
		case <-t.Context().Done():
			t.Fatal(t.Context().Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
}
