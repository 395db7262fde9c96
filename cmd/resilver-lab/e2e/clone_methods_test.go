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

// TestXtrabackupRunsOnThePrimaryOnlyOnRequest has no replica that could be the donor.
func TestXtrabackupRunsOnThePrimaryOnlyOnRequest(t *testing.T) {
	t.Parallel()
	c := upWith(t, lab.Options{Engine: lab.MySQL, Nodes: 2, DataMB: 1,
		SidecarConfig: map[string]string{"policy.mode": "observe", "rebuild.methods": "[xtrabackup, clone]"}})
	db1, db2 := c.Node(1), c.Node(2)
	dir := installFakeXtrabackup(t, c)
	for _, n := range []*lab.Node{db1, db2} {
		must(t, n.StopSidecar(t.Context()))
		n.SetSidecarEnv("PATH=" + dir + ":" + os.Getenv("PATH"))
		must(t, n.StartSidecar())
	}
	awaitMembership(t, c)
	must(t, db1.ExecSQL(t.Context(), xtrabackuptest.AccountStatements(t, ownerName(t, db1.Datadir))...))

	drill := func(want string, flags ...string) {
		t.Helper()
		awaitCommand(t, db2, 0, "", append([]string{"drill", "--follow"}, flags...)...)
		rs, err := endedRebuilds(t.Context(), db2, db2.Name)
		must(t, err)
		if r := rs[0]; r.Outcome != model.Passed || r.Donor != db1.Name || r.Method != want {
			t.Fatalf("drill %v: %s from %s by %s, want it passed by %s", flags, r.Outcome, r.Donor, r.Method, want)
		}
	}
	drill("clone")

	code, said := runResilver(t, db2, "drill", "--method", "xtrabackup")
	if code == 0 || !strings.Contains(said, "`resilver drill --from db1 --method xtrabackup`") {
		t.Fatalf("exit code %d: %s", code, said)
	}
	t.Log(said)
	drill("xtrabackup", "--from", "db1", "--method", "xtrabackup")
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
