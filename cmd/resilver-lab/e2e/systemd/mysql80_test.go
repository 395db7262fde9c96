//go:build proof

package systemd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/model"
)

// buildForMySQL80 builds a resilver that takes every MySQL for 8.0, and rejects statements that 8.0 lacks.
func buildForMySQL80(t *testing.T, path string) {
	t.Helper()
	build := exec.CommandContext(t.Context(), "go", "build", "-tags", "mysql80", "-o", path, "resilver/cmd/resilver") //nolint:gosec // of this repository
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// healAsMySQL80 treats all servers as MySQL 8.0. resilver is installed again on one, with that version's accounts and
// privileges, and the node passes a drill and heals.
func healAsMySQL80(f *fleet, l *ledger.Writer) {
	f.t.Helper()
	dir := f.t.TempDir()
	buildForMySQL80(f.t, filepath.Join(dir, "old"))
	f.send(filepath.Join(dir, "old"), "/root/old")
	m := f.nodes[1]
	for _, n := range f.nodes {
		n.sh("mkdir -p /usr/local/bin; mv /root/old /usr/local/bin/resilver")
		if n != m {
			n.sh("systemctl restart resilver")
		}
	}
	out := m.sh("cd /root && /usr/local/bin/resilver install db2.bundle --mode heal --restart")
	if !strings.Contains(out, "tests do not cover MySQL 8.0") {
		f.t.Errorf("install says nothing of a drill: %s", out)
	}
	f.applyFastSettings(m)
	m.sh("systemctl restart resilver")
	f.awaitMembership()
	if rights := m.sql("SHOW GRANTS FOR resilver@localhost"); !strings.Contains(rights, "SET_ANY_DEFINER") || strings.Contains(rights, "TRANSACTION_GTID_TAG") {
		f.t.Errorf("it has the rights of another series: %s", rights)
	}
	m.sh("resilver drill --follow")
	if r := endedRebuilds(m)[0]; r.Outcome != model.Passed {
		f.t.Fatalf("the drill: %s: %s", r.Outcome, r.Error)
	}
	old, began := m.inode(), len(endedRebuilds(m))
	f.breakReplica(1)
	f.checkAfterHeal(m, f.awaitHealed(m, began), old, l)
	for _, n := range f.nodes {
		if said, _ := n.try("journalctl --no-pager --unit resilver.service | grep 'does not know' | head -n 3"); said != "" {
			f.t.Errorf("%s: an 8.0 was asked in words that it does not know: %s", n.name, said)
		}
	}
}
