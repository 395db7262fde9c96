//go:build proof

package e2e

import (
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/clone/method/xtrabackuptest"
	"resilver/watchdog/model"
)

// TestNextCloneMethodIsTried checks that the first of rebuild.methods is used, and that the same rebuild falls back to
// the next if the tool fails on the donor or in the prepare step. The tool imitates Percona's, which is not available,
// so this tests only resilver's side.
func TestNextCloneMethodIsTried(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MySQL, map[string]string{"policy.mode": "observe", "donor.primary": "never", "rebuild.methods": "[xtrabackup, clone]"})
	db2, db3 := c.Node(2), c.Node(3)
	dir := installFakeXtrabackup(t, c)
	for _, n := range []*lab.Node{db2, db3} {
		must(t, n.StopSidecar(t.Context()))
		n.SetSidecarEnv("PATH=" + dir + ":" + os.Getenv("PATH"))
		must(t, n.StartSidecar())
	}
	awaitMembership(t, c)
	must(t, c.Node(1).ExecSQL(t.Context(), xtrabackuptest.AccountStatements(t, ownerName(t, db3.Datadir))...))
	tool := filepath.Join(dir, "xtrabackup")
	for _, way := range []struct{ name, fails, method string }{
		{"the first one works", "", "xtrabackup"},
		{"it fails at the donor", "--backup", "clone"},
		{"it fails in prepare", "--prepare", "clone"},
	} {
		script := "#!/bin/sh\n"
		if way.fails != "" {
			script += `for a; do [ "$a" = ` + way.fails + " ] && { echo 'cannot' >&2; exit 1; }; done\n"
		}
		must(t, os.WriteFile(tool, []byte(script+"exec "+tool+".real \"$@\"\n"), 0o755))
		before := identityOf(t, db2)
		injectFault(t, c, db2, "row-missing")
		awaitRefusal(t, db2, "mode", time.Minute)
		code, said := rebuildNow(t, db2)
		rs, err := endedRebuilds(t.Context(), db2, db2.Name)
		must(t, err)
		if r := rs[0]; code != 0 || r.Outcome != model.Healed || r.Method != way.method {
			t.Fatalf("%s: exit code %d, %s by %s, want it healed by %s: %s", way.name, code, r.Outcome, r.Method, way.method, said)
		}
		must(t, db2.WaitReplicating(t.Context(), time.Minute))
		before.requirePreserved(t, db2)
		awaitSettled(t, db2)
		if exists(db2.Datadir + ".resilver/new") {
			t.Errorf("%s: a copy was left behind", way.name)
		}
	}
	requireEqualData(t, c)
}

// installFakeXtrabackup returns a directory with imitations of Percona's tools. Its xtrabackup is a script that the
// test can replace.
func installFakeXtrabackup(t *testing.T, c *lab.Cluster) string {
	t.Helper()
	server, err := lab.FindOrDownloadServer(t.Context(), lab.MariaDB, "", logWriter{t})
	must(t, err)
	dir := filepath.Join(c.Dir, "tools") // which mysqld's user can enter
	must(t, os.Mkdir(dir, 0o755))
	_, release, _ := strings.Cut(c.EngineAndVersion(), " ")
	xtrabackuptest.Install(t, dir, release, filepath.Dir(server.Mysqld))
	must(t, os.Rename(dir+"/xtrabackup", dir+"/xtrabackup.real"))
	must(t, os.WriteFile(dir+"/xtrabackup", []byte("#!/bin/sh\nexec "+dir+"/xtrabackup.real \"$@\"\n"), 0o755))
	return dir
}

func ownerName(t *testing.T, path string) string {
	t.Helper()
	info, err := os.Stat(path)
	must(t, err)
	u, err := user.LookupId(strconv.FormatUint(uint64(ownerOf(info)), 10))
	must(t, err)
	return u.Username
}
