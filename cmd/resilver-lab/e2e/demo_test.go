//go:build proof

package e2e

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// TestDemo runs `resilver-lab demo` as an ordinary user, on MySQL at the size of `make demo`. Both replicas heal, the
// switchover succeeds, and the exit code reports that nothing is missing. If it is interrupted at its start or during a
// clone, it fails and leaves nothing behind. It also fails if a row was changed on one node.
func TestDemo(t *testing.T) { onEngines(t, demo) }

func demo(t *testing.T, engine string) {
	someone := ordinaryUser(t, engine)
	var size []string
	if engine == lab.MySQL {
		interruptDemo(t, someone, engine, "cloning", syscall.SIGINT)
	} else {
		interruptDemo(t, someone, engine, "nodes in", syscall.SIGTERM)
		size = []string{"--data", "60"}
	}

	d := someone.startDemo(t, engine, size...)
	if code := d.wait(t); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	text := d.text()
	for _, then := range []string{`repaired`, `cloning .*\[#+\.*\] +\d+%.* tested .* swapped`} { // one rebuild after the other
		told := regexp.MustCompile(`(?s)^.*?detected +db\d is .*? confirmed .*? lease .*? ` + then + ` .*? replicating `).FindString(text)
		if told == "" {
			t.Error("it does not tell the story of each rebuild")
		}
		_, text, _ = strings.Cut(text, " replicating ")
	}
	text = d.text()
	for _, want := range []string{`(?m)^NODE +FAULT +DETECTED +FIXED BY +FROM +DOWNTIME +TOTAL$`, `(?m)^db2 +row-missing +after .* rows? in .* s$`,
		`(?m)^db3 +purged +after .* MB in .* s$`, `(?s)resilver switch db2.* promoted .* the client now writes to db2.*Checking for data loss`,
		`(?s)SIGKILL.* promoted +db[13] replaced db2.* rejoined +db2 .*Checking for data loss`,
		`have identical data`, `the demo took \d+ s`, `deleted its directory`} {
		if !regexp.MustCompile(want).MatchString(text) {
			t.Errorf("it does not say %s", want)
		}
	}
	d.requireCleanedUp(t)
	if engine == lab.MariaDB {
		demoDetectsChangedRow(t, engine)
	}
}

// interruptDemo signals the demo twice once it has printed the given line, as Ctrl-C or a service manager would.
func interruptDemo(t *testing.T, who demoUser, engine, line string, sig syscall.Signal) {
	t.Helper()
	d := who.startDemo(t, engine, "--data", "20")
	d.awaitLine(t, line)
	for range 2 {
		must(t, syscall.Kill(-d.cmd.Process.Pid, sig))
	}
	if code := d.wait(t); code != 1 {
		t.Errorf("interrupted at %q: exit code %d, want 1", line, code)
	}
	d.requireCleanedUp(t)
}

// demoDetectsChangedRow changes a row on the primary without binary logging, as a corrupt page would. The clone comes
// from a replica, and lacks the change.
func demoDetectsChangedRow(t *testing.T, engine string) {
	t.Helper()
	d := demoUser{}.startDemo(t, engine, "--data", "20")
	d.awaitLine(t, "db3 needs binary logs")
	c, err := lab.Open(d.dir, logWriter{t})
	must(t, err)
	// The load comes to this row only after half an hour.
	must(t, c.Node(1).ExecSQL(t.Context(), "SET sql_log_bin=0", "UPDATE lab.bulk SET body='changed' WHERE id=5"))
	must(t, c.Close())
	if code := d.wait(t); code != 1 {
		t.Errorf("with a row that differs: exit code %d, want 1", code)
	}
	// The failover promotes db1 or db3, and the others are compared with that node.
	namesTable := regexp.MustCompile("(db1 differs from db3|db3 differs from db1) in table `lab`.`bulk`")
	if text := d.text(); !namesTable.MatchString(text) || !strings.Contains(text, "data differs between the nodes") {
		t.Error("it does not say which table differs")
	}
	d.requireCleanedUp(t)
}

// TestMakeDemoInterrupted checks that Ctrl-C reaches make and everything that it started.
func TestMakeDemoInterrupted(t *testing.T) {
	t.Parallel()
	mod, err := exec.CommandContext(t.Context(), "go", "env", "GOMOD").Output()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), "make", "demo", "ENGINE="+lab.MySQL)
	cmd.Dir = filepath.Dir(strings.TrimSpace(string(mod)))
	d := startDemoProcess(t, cmd)
	d.awaitLine(t, "nodes in")
	for range 2 {
		must(t, syscall.Kill(-cmd.Process.Pid, syscall.SIGINT))
	}
	if code := d.wait(t); code == 0 {
		t.Error("interrupted: exit code 0")
	}
	d.requireCleanedUp(t)
}
