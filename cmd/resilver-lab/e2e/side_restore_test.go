//go:build proof

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

var serveHomePattern = regexp.MustCompile(`/tmp/resilver-restore-\d+`)

// clientEnv returns an environment in which the lab's client programs are installed.
func clientEnv(c *lab.Cluster) []string {
	server, _, _ := c.MysqldBinaryAndOwner()
	return append(os.Environ(), "PATH="+filepath.Dir(server)+":"+os.Getenv("PATH"))
}

// serveRestored runs `resilver restore --serve` with the node's configuration. It returns the output once the server is
// ready, and a function that presses Ctrl-C.
func serveRestored(t *testing.T, c *lab.Cluster, n *lab.Node, args ...string) (output string, stop func()) {
	t.Helper()
	return serveRestoredWith(t, c.ResilverBinary(), c, n, args...)
}

// serveRestoredWith is like serveRestored, with another build of resilver.
func serveRestoredWith(t *testing.T, program string, c *lab.Cluster, n *lab.Node, args ...string) (output string, stop func()) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "output"))
	must(t, err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), program, append([]string{"restore", "--serve", "--config", n.Config}, args...)...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = clientEnv(c)
	must(t, cmd.Start())

	must(t, lab.WaitFor(t.Context(), 3*time.Minute, "the temporary server", func(context.Context) (bool, string) {
		output = readFileOrError(log.Name())
		return strings.Contains(output, "Press Ctrl-C") || strings.Count(output, "resilver: ") > strings.Count(output, "resilver: warning: "), output
	}))
	t.Log(output)
	home := serveHomePattern.FindString(output)
	if !strings.Contains(output, "Press Ctrl-C") {
		t.Fatalf("restore --serve: %v", cmd.Wait())
	}
	if exists(filepath.Join(home, "keys")) {
		t.Error("the copy of the keys is left")
	}

	return output, func() {
		t.Helper()
		must(t, syscall.Kill(-cmd.Process.Pid, syscall.SIGINT))
		if err := cmd.Wait(); err != nil || exists(home) {
			t.Errorf("after Ctrl-C: %v, %s exists: %v\n%s", err, home, exists(home), readFileOrError(log.Name()))
		}
	}
}

// runPrinted runs the command that output shows below the heading, after replacing pairs of words in it.
func runPrinted(t *testing.T, c *lab.Cluster, dir, output, heading string, replacements ...string) string {
	t.Helper()
	_, rest, _ := strings.Cut(output, heading)
	return runShell(t, c, dir, strings.NewReplacer(replacements...).Replace(strings.Split(rest, "\n")[1]))
}

// runRecipe runs both commands of a recipe of `restore --serve`. The second gets a login to db1, the primary.
func runRecipe(t *testing.T, c *lab.Cluster, dir, output, purpose string, replacements ...string) {
	t.Helper()
	_, rest, _ := strings.Cut(output, "For "+purpose+":\n")
	commands := strings.Split(strings.NewReplacer(replacements...).Replace(rest), "\n")
	runShell(t, c, dir, commands[0])
	runShell(t, c, dir, withLogin(t, c.Node(1), commands[1]))
}

// withLogin adds root's login on a node to a command of the client.
func withLogin(t *testing.T, n *lab.Node, command string) string {
	program, arguments, _ := strings.Cut(strings.TrimSpace(command), " ")
	return program + " --no-defaults --socket=" + n.Socket + " --user=" + rootOf(t, n) + " " + arguments
}

func runShell(t *testing.T, c *lab.Cluster, dir, command string) string {
	t.Helper()
	shell := exec.CommandContext(t.Context(), "sh", "-c", command)
	shell.Dir, shell.Env = dir, clientEnv(c)
	said, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", command, err, said)
	}
	return string(said)
}

func TestSideRestore(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		checkSideRestore(t, upWith(t, lab.Options{Engine: engine, DataMB: 1}), false)
	})
}

func TestSideRestoreEncrypted(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		checkSideRestore(t, upEncrypted(t, lab.Options{Engine: engine, DataMB: 1}), true)
	})
}

// checkSideRestore gets a dropped table back with the commands that `resilver restore --serve` prints.
func checkSideRestore(t *testing.T, c *lab.Cluster, encrypted bool) {
	primary, n := c.Node(1), c.Node(3)
	must(t, primary.ExecSQL(t.Context(), "CREATE TABLE lab.orders (id INT PRIMARY KEY, note TEXT)", "INSERT INTO lab.orders VALUES (1, 'one'), (2, 'two')",
		"CREATE VIEW lab.notes AS SELECT note FROM lab.orders", "CREATE PROCEDURE lab.nothing() DO 0", "CREATE EVENT lab.purge_orders ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO DELETE FROM lab.orders"))
	requireEqualData(t, c)
	id := filepath.Base(takeBackup(t, c, n))
	must(t, primary.ExecSQL(t.Context(), "DROP TABLE lab.orders"))

	if code, said := runResilver(t, n, "backup", "list", "--config", n.Config); code != 0 || !strings.Contains(said, id) {
		t.Fatalf("backup list: exit code %d: %s", code, said)
	}
	dir, work := filepath.Join(c.Dir, "restored"), t.TempDir()
	var keyFlags []string
	if encrypted {
		defer watchKeyFile(t, n)()
		keyFlags = checkWrongKeysAreRefused(t, c, n, dir)
	}

	output, stop := serveRestored(t, c, n, "--to", dir)
	runRecipe(t, c, work, output, "a dropped table", "DATABASE", "lab", "TABLE", "orders")
	stop()

	requireEqualData(t, c)
	if notes, err := n.QueryValue(t.Context(), "SELECT GROUP_CONCAT(note ORDER BY id) FROM lab.orders"); err != nil || notes != "one,two" {
		t.Errorf("the replica has %q, %v", notes, err)
	}

	// Another node serves the directory again, although the backup is gone.
	must(t, os.RemoveAll(filepath.Join(c.Dir, "backups", id)))
	output, stop = serveRestored(t, c, c.Node(2), append(keyFlags, "--to", dir)...)
	if said := runPrinted(t, c, work, output, "Browse the data:", "client.cnf", "client.cnf -e 'SELECT * FROM lab.notes'"); !strings.Contains(said, "two") {
		t.Errorf("the client shows %s", said)
	}
	stop()
}

// checkWrongKeysAreRefused tries to serve the node's backup with other keys. It returns the flags for the right ones.
func checkWrongKeysAreRefused(t *testing.T, c *lab.Cluster, n *lab.Node, dir string) (keyFlags []string) {
	t.Helper()
	refused := func(want string, downloads bool, flags ...string) {
		t.Helper()
		code, said := runResilver(t, n, append([]string{"restore", "--config", n.Config, "--to", dir, "--serve"}, flags...)...)
		t.Log(said)
		must(t, os.RemoveAll(serveHomePattern.FindString(said))) // a failed start keeps its log
		if code != 1 || !strings.Contains(said, want) || exists(dir) != downloads {
			t.Errorf("%v: exit code %d, downloaded: %v; want %q", flags, code, exists(dir), want)
		}
	}
	if c.Engine() == lab.MySQL {
		refused("lacks the master key", false, "--keyring", c.Node(2).KeyFile())
		return []string{"--keyring", n.KeyFile()}
	}

	other := filepath.Join(t.TempDir(), "other")
	must(t, os.WriteFile(other, []byte("1;"+strings.Repeat("ab", 32)+"\n"), 0o600))
	refused("--keyring-password-file", false, "--keyring", n.KeyFile())
	refused("cannot load the key file", false, "--keyring", n.KeyFile(), "--keyring-password-file", other)
	refused("has other keys than the backup's", true, "--keyring", other)
	return []string{"--keyring", n.KeyFile(), "--keyring-password-file", n.KeyPasswordFile()}
}
