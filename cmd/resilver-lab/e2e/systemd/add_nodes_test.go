//go:build proof

package systemd

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/ledger"
	"resilver/cmd/resilver-lab/testmachine"
	"resilver/watchdog/state"
)

// spareMachines can join a cluster after its setup.
var spareMachines = []string{"db4", "db5", "db6"}

// addAndReplaceNodes makes two stock machines replicas with one command each. One is then lost for good, and another
// replaces it.
func addAndReplaceNodes(f *fleet, l *ledger.Writer) {
	db4, db5 := f.newStockMachine("db4"), f.newStockMachine("db5")
	f.checkDuplicateNodeRefused(db4)
	f.checkMissingBackupTool(db4)
	f.join(db4, "--provision")
	f.join(db5, "")
	f.awaitNodeCount(5)
	db5.must(db5.CutPower(f.t.Context()))
	f.nodes[0].wait("the lost node can be removed", func() bool {
		_, code := f.nodes[0].try("resilver node remove db5")
		return code == 0
	})
	f.rerunSetup("--remove", "db5")
	db6 := f.newStockMachine("db6")
	f.join(db6, "--provision")
	f.awaitNodeCount(5)
	f.requireEqualData(l)
	f.removeNodes(db4, db6)
}

// addStockServer adds a server without GTIDs and with its package's server_id.
func addStockServer(f *fleet, _ *ledger.Writer) {
	m := f.newStockMachine("db4")
	f.join(m, "--provision")
	f.awaitNodeCount(4)
	f.removeNodes(m)
}

// removeNodes removes machines from the cluster, and checks what remains on them.
func (f *fleet) removeNodes(nodes ...*machine) {
	f.t.Helper()
	for _, m := range nodes {
		m.sh("resilver uninstall --purge")
		if out := m.sh("ls -d " + staging + " " + stateDir + " /etc/resilver 2>/dev/null || true"); out != "" {
			f.t.Errorf("after a purge there is still %s", out)
		}
		f.nodes[0].wait("it can be removed", func() bool {
			_, code := f.nodes[0].try("resilver node remove " + m.name)
			return code == 0
		})
		f.rerunSetup("--remove", m.name)
	}
	f.awaitMembership()
}

// newStockMachine returns a machine with an unconfigured server and its bundle.
func (f *fleet) newStockMachine(name string) *machine {
	f.t.Helper()
	image, err := testmachine.Image(f.t.Context(), f.suite, f.t.Logf)
	f.must(err)
	b, err := f.net.Start(f.t.Context(), image, name)
	f.must(err)
	m := machineOf(f.t, b, name, f.engine)
	m.awaitServer()
	f.rerunSetup("--add", name+"="+f.net.Address(name))
	for _, file := range []string{filepath.Join(f.bin, "resilver"), filepath.Join(f.authority, name+".bundle")} {
		m.must(m.CopyFromHost(f.t.Context(), file, "/root/"))
	}
	return m
}

// join runs the command that makes a machine a node of the cluster. Without the flag, it asks for confirmation on a
// terminal.
func (f *fleet) join(m *machine, flag string) {
	f.t.Helper()
	install, began := "./resilver install "+m.name+".bundle "+flag, time.Now()
	if flag == "" {
		install = "(sleep 5; echo y; sleep 1) | script -qec '" + install + "' /dev/null"
	}
	f.t.Logf("%s\n%s is a replica after %.0f s", m.sh("cd /root && "+install+" 2>&1"), m.name, time.Since(began).Seconds())
	m.awaitSettled()
	at := f.nodes[0].sql(f.engine.position)
	if got := m.sql(strings.Replace(f.engine.reached, "?", "'"+at+"'", 1)); got != "0" {
		f.t.Errorf("%s has not got to %s: %s", m.name, at, got)
	}
	if is, want := m.sql("CHECKSUM TABLE app.bulk EXTENDED"), f.nodes[0].sql("CHECKSUM TABLE app.bulk EXTENDED"); is != want {
		f.t.Errorf("%s has %s, the primary %s", m.name, is, want)
	}
}

// awaitNodeCount waits until the cluster has n nodes, all healthy.
func (f *fleet) awaitNodeCount(n int) {
	f.t.Helper()
	f.nodes[0].wait("all nodes are well", func() bool {
		s := status(f.nodes[0])
		return len(s.Nodes) == n && !slices.ContainsFunc(s.Nodes, func(n nodeStatus) bool { return n.Health != string(state.HealthHealthy) })
	})
}

// checkMissingBackupTool checks that the installation reports a missing package before it changes anything.
func (f *fleet) checkMissingBackupTool(m *machine) {
	f.t.Helper()
	m.sh("mv /usr/bin/mariadb-backup /root/")
	for flags, fails := range map[string]bool{" --dry-run": false, " --provision": true} {
		if out, code := m.try("cd /root && ./resilver install " + m.name + ".bundle" + flags); code != 0 != fails || !strings.Contains(out, "apt-get install mariadb-backup") {
			f.t.Errorf("%s without a tool: %d %s", flags, code, out)
		}
	}
	m.sh("mv /root/mariadb-backup /usr/bin/")
}

// checkDuplicateNodeRefused checks that a running node's bundle is refused on another machine, before anything is
// changed.
func (f *fleet) checkDuplicateNodeRefused(m *machine) {
	f.t.Helper()
	f.rerunSetup("--renew", "db1")
	m.must(m.CopyFromHost(f.t.Context(), filepath.Join(f.authority, "db1.bundle"), "/root/"))
	before := m.sh("ls -lR /etc | md5sum")
	if out, code := m.try("cd /root && ./resilver install db1.bundle"); code == 0 || !strings.Contains(out, "db4.bundle") {
		f.t.Errorf("the bundle of a node that lives elsewhere: %d %s", code, out)
	}
	if m.sh("ls -lR /etc | md5sum") != before {
		f.t.Error("something was changed")
	}
}

// checkClusterSettings checks that cluster-wide settings apply on every node, including one that was down when they
// were set.
func (f *fleet) checkClusterSettings() {
	f.t.Helper()
	away := f.nodes[2]
	away.sh("systemctl stop resilver")
	for _, command := range []string{"resilver config set policy.broken_for=2m", "resilver mode heal"} {
		if out := f.nodes[1].sh(command); !strings.Contains(out, "db3 has not applied it yet") {
			f.t.Errorf("%s: %s", command, out)
		}
	}
	away.sh("systemctl start resilver")
	for _, m := range f.nodes {
		m.wait("it has what was set for all", func() bool {
			out, _ := m.try("resilver config policy")
			return strings.Count(out, "cluster-wide, set by root") == 2 && !strings.Contains(out, "starts healing once") && !strings.Contains(out, "on db") && !strings.Contains(out, "are unknown")
		})
	}
	f.nodes[0].sh("resilver config unset policy.broken_for")
}

// rerunSetup runs setup again on the same host.
func (f *fleet) rerunSetup(args ...string) {
	f.t.Helper()
	cmd := exec.CommandContext(f.t.Context(), filepath.Join(f.bin, "resilver"), append([]string{"setup", "--cluster", "orders"}, args...)...) //nolint:gosec // built here
	cmd.Dir = f.authority
	if out, err := cmd.CombinedOutput(); err != nil {
		f.t.Fatalf("setup %v: %v\n%s", args, err, out)
	}
}
