//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestMisconfigurationIsExplained checks that every command reports a mistake in the environment or configuration in
// one line, with its fix. A manual rebuild is refused, no data changes, and the fix works.
func TestMisconfigurationIsExplained(t *testing.T) { onEngines(t, misconfigurationIsExplained) }

func misconfigurationIsExplained(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	n := c.Node(2)
	before := identityOf(t, n)
	login := map[string]string{"mysql.socket": n.Socket, "mysql.user": "resilver", "mysql.password_file": `""`}
	if engine == lab.MariaDB {
		login["mysql.password_file"] = filepath.Join(c.Dir, "sidecar.password")
	}
	file := func(name string, mode os.FileMode) string {
		path := filepath.Join(c.Dir, name)
		must(t, os.WriteFile(path, []byte("not the password"), mode))
		return path
	}
	absent := filepath.Join(c.Dir, "absent")
	user, wrongLogin := "resilver", map[string]string{"mysql.password_file": file("wrong", 0o600)}
	if engine == lab.MySQL { // auth_socket asks for no password
		user, wrongLogin = "stranger", map[string]string{"mysql.user": "stranger"}
	}
	denied := `node db2 is unknown \(own-account\) since \S+: .*: Access denied for user '` + user + `'@'localhost'.*\nwould wait\nFix: run .resilver install. on db2 to create the account .*`
	for _, m := range []struct {
		name string
		set  map[string]string
		plan string // the first line of it
		why  string // a rebuild is refused
	}{
		{"no socket there", map[string]string{"mysql.socket": absent},
			`node db2 is unreachable \(server-down\) since \S+: mysqld is running as process \d+ but not responding: connect to ` + absent + `: server is down: dial unix ` + absent + `: connect: no such file or directory\nwould wait\nFix: wait if it is still starting; restart mysqld on db2 if its socket file was deleted; otherwise correct mysql.socket`,
			"the service manager is running mysqld"},
		{"the login", wrongLogin, denied, "Access denied"},
		{"another node's server", map[string]string{"mysql.socket": c.Node(3).Socket}, `node db2 is healthy.*`,
			"does not manage the mysqld on " + c.Node(3).Datadir + "/ (process "},
	} {
		must(t, n.SetConfig(m.set))
		restartSidecarAndRescan(t, n)
		awaitPlanHeadline(t, n, m.plan)
		stdout, stderr, code, err := n.RunResilverOutput(t.Context(), "rebuild")
		must(t, err)
		said := stderr
		if strings.Contains(stderr, "refused by service, server-id") { // MariaDB is known by that; two reasons stand above the line
			said = stdout
		}
		t.Logf("%s: exit code %d: %s", m.name, code, strings.TrimSpace(stderr))
		if code != 3 || strings.Count(stderr, "\n") != 1 || !strings.Contains(said, m.why) {
			t.Errorf("%s: exit code %d: %s%s", m.name, code, stdout, stderr)
		}
		must(t, n.SetConfig(login))
	}

	// What cannot be read at all is refused at once.
	for path, says := range map[string]string{
		absent:              `mysql.password_file: ` + absent + ` does not exist; create it with mode 0600`,
		file("open", 0o644): `mysql.password_file: .*/open .*; chmod 600 .*/open`,
	} {
		must(t, n.SetConfig(map[string]string{"mysql.password_file": path}))
		for _, args := range [][]string{{"run", "--config", n.Config}, {"check-config", n.Config}} {
			_, stderr, code, err := n.RunResilverOutput(t.Context(), args...)
			must(t, err)
			if code != 2 || strings.Count(stderr, "\n") != 1 || !regexp.MustCompile(says).MatchString(stderr) {
				t.Errorf("%v: exit code %d: %s", args, code, stderr)
			}
		}
	}
	must(t, n.SetConfig(login))
	restartSidecar(t, c, n)

	for _, m := range []struct {
		args []string
		says string
	}{
		{[]string{"rebuild", "--from", "db9"}, "resilver: --from db9: no such node in the cluster; `resilver status` lists the nodes\n"},
		{[]string{"rebuild", "--from", "db2"}, "resilver: --from db2: a node cannot be its own donor\n"},
		{[]string{"rebuild", "--method", "tar"}, "resilver: unknown method \"tar\"; use clone, mariabackup or xtrabackup\n"},
		{[]string{"rebuild", "--override", "luck"}, "resilver: unknown safety check \"luck\"; `resilver plan` lists them\n"},
		{[]string{"pause", "--reason", "x", "--node", "db9"}, "resilver: unknown node \"db9\"; `resilver status` lists the nodes\n"},
		{[]string{"resume", "--node", "db9"}, "resilver: unknown node \"db9\"; `resilver status` lists the nodes\n"},
		{[]string{"history", "r9"}, "resilver: the history has no entry r9: `resilver history` lists them\n"},
	} {
		_, stderr, code, err := n.RunResilverOutput(t.Context(), m.args...)
		must(t, err)
		if code != 2 || stderr != m.says {
			t.Errorf("%v: exit code %d: %s", m.args, code, stderr)
		}
	}

	checkDonorWithoutTool(t, c, n)
	checkServerAndSupervisorDown(t, n)
	if now, err := n.RebuildHistory(t.Context()); err != nil || len(now) != 0 {
		t.Errorf("history: %+v, %v", now, err)
	}
	before.requireUntouched(t, n)
	requireEqualData(t, c)
}

// checkDonorWithoutTool checks that a donor that lacks the clone plugin or tool reports that before a rebuild begins.
func checkDonorWithoutTool(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	donor := c.Node(3)
	says := "db3: the clone plugin is not active: plugin_load_add=mysql_clone.so"
	if n.Engine() == lab.MySQL {
		must(t, donor.ExecSQL(t.Context(), "SET sql_log_bin=0", "SET GLOBAL super_read_only=0", "UNINSTALL PLUGIN clone", "SET GLOBAL super_read_only=1"))
	} else {
		says = "db3: mariadb-backup not found in [/nowhere]: install it, or add its directory to the sidecar's PATH"
		must(t, donor.StopSidecar(t.Context()))
		donor.SetSidecarEnv("PATH=/nowhere")
		must(t, donor.StartSidecar())
		awaitMembership(t, c)
	}
	must(t, lab.WaitFor(t.Context(), time.Minute, "the donor to be refused", func(ctx context.Context) (bool, string) {
		_, stderr, code, err := n.RunResilverOutput(ctx, "rebuild", "--from", donor.Name)
		if err == nil && code != 3 {
			t.Errorf("exit code %d", code)
		}
		return strings.HasPrefix(stderr, "resilver: rebuild refused by donor: "+says) && strings.Count(stderr, "\n") == 1, stderr
	}))
	if n.Engine() == lab.MySQL {
		must(t, donor.ExecSQL(t.Context(), "SET sql_log_bin=0", "SET GLOBAL super_read_only=0", "INSTALL PLUGIN clone SONAME 'mysql_clone.so'", "SET GLOBAL super_read_only=1"))
		return
	}
	donor.SetSidecarEnv()
	must(t, donor.StopSidecar(t.Context()))
	must(t, donor.StartSidecar())
	awaitMembership(t, c)
}

// checkServerAndSupervisorDown stops both mysqld and its supervisor.
func checkServerAndSupervisorDown(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, n.StopServer(t.Context()))
	awaitPlanHeadline(t, n, `node db2 is unreachable \(server-down\) since \S+: mysqld is not responding: connect to `+n.Socket+`: server is down: .*\n.*\n.*if it is running, correct mysql.socket`)
	_, stderr, code, err := n.RunResilverOutput(t.Context(), "supervise", "--start", "--config", n.Config)
	must(t, err)
	if want := "resilver: start mysqld: the supervisor is unreachable: dial unix " + n.SuperviseSocket() + ": connect: no such file or directory; check that `resilver supervise` is running with the same state_dir\n"; code != 4 || stderr != want {
		t.Errorf("nobody to start it: exit code %d: %s", code, stderr)
	}
	must(t, n.StartServer(t.Context()))
	must(t, n.WaitReplicating(t.Context(), time.Minute))
}

// awaitPlanHeadline waits until the plan begins with the line.
func awaitPlanHeadline(t *testing.T, n *lab.Node, line string) {
	t.Helper()
	want := regexp.MustCompile("^" + line + "\n")
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to say what is wrong", func(ctx context.Context) (bool, string) {
		stdout, stderr, code, err := n.RunResilverOutput(ctx, "plan")
		if err != nil {
			return false, err.Error()
		}
		return code == 0 && want.MatchString(stdout), stdout + stderr
	}))
}
