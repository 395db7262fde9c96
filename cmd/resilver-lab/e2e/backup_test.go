//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
)

// checkBackup checks that a backup is written only to an allowed directory and is complete, and that a server restored
// from it has the donor's data but its own identity.
func checkBackup(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	dir := filepath.Join(c.Dir, "backups")
	must(t, os.Mkdir(dir, 0o755))
	if code, said := runResilver(t, n, "backup", "--to", dir); code != 2 || !strings.Contains(said, "backup.dirs") {
		t.Errorf("backup without a directory for it: exit code %d: %s", code, said)
	}
	must(t, n.SetConfig(map[string]string{"rebuild.deadlines": "{}", "backup.dirs": "[" + dir + "]"}))
	restartWithFailpoint(t, n, "keep.written=kill")
	awaitMembership(t, c)
	if code, said := runResilver(t, n, "backup", "--to", c.Dir); code != 2 || !strings.Contains(said, "is outside the allowed directories") {
		t.Errorf("backup to elsewhere: exit code %d: %s", code, said)
	}
	requireExitCode(t, n, 0, "backup", "--to", dir)
	awaitSidecarExit(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	if r := awaitRebuildEnd(t, n, 5, time.Minute); r.Outcome != model.Cancelled {
		t.Errorf("killed before the backup had its name: %s: %s", r.Outcome, r.Error)
	}
	requireDrillCleanedUp(t, n)
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left of the backup: %v, %v", left, err)
	}
	awaitMembership(t, c)
	requireCompleteBackup(t, c, n, dir)
}

// requireCompleteBackup compares a backup with its manifest and with its donor.
func requireCompleteBackup(t *testing.T, c *lab.Cluster, n *lab.Node, dir string) {
	t.Helper()
	code, said := runResilver(t, n, "backup", "--to", dir, "--follow")
	r := awaitRebuildEnd(t, n, 6, time.Second)
	if code != 0 || r.Outcome != model.Passed || r.Backup != filepath.Join(dir, r.ID) {
		t.Fatalf("backup: exit code %d, %+v: %s", code, r, said)
	}
	var m backup.Manifest
	b, err := os.ReadFile(filepath.Join(r.Backup, "manifest.json"))
	must(t, err)
	must(t, json.Unmarshal(b, &m))
	donor := c.Node(2)
	origin := identityOf(t, donor)
	if origin.uuid == "" { // MariaDB has none
		origin.uuid = "server-id:" + origin.serverID
	}
	if r.Donor != donor.Name || m.Donor != r.Donor || m.ID != r.ID || m.Cluster != "lab" || m.Bytes < 20<<20 || m.FileCount != len(m.Files) || m.DonorUUID != origin.uuid {
		m.Files = nil
		t.Errorf("the manifest says %+v of %+v", m, r)
	}
	if slices.ContainsFunc(m.Files, func(f datadir.BackupFile) bool { return f.Path == "auto.cnf" || strings.HasSuffix(f.Path, ".pem") }) {
		t.Error("the backup holds what is this node's alone")
	}
	check := exec.CommandContext(t.Context(), "sha256sum", "-c", "--quiet", "-")
	check.Dir = filepath.Join(r.Backup, "data")
	lines := ""
	for _, f := range m.Files {
		lines += f.SHA256 + "  " + f.Path + "\n"
	}
	check.Stdin = strings.NewReader(lines)
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("the manifest's checksums: %v: %s", err, out)
	}
	asked := startRestoredServer(t, c, r.Backup, donor)
	requireDonorsRows(t, donor, asked)
	if donor.Engine() == lab.MySQL {
		if got := asked("SELECT @@server_uuid"); got == identityOf(t, n).uuid || got == m.DonorUUID || got == "" {
			t.Errorf("the restored server has the uuid %q of another", got)
		}
	}
}

// requireDonorsRows compares the results of queries with those of an idle donor.
func requireDonorsRows(t *testing.T, donor *lab.Node, asked func(query string) string) {
	t.Helper()
	tables, err := donor.QueryRows(t.Context(), "SELECT CONCAT('lab.', table_name) AS name FROM information_schema.tables WHERE table_schema = 'lab'")
	must(t, err)
	if len(tables) == 0 {
		t.Error("the donor has no tables to compare")
	}
	for _, table := range tables {
		query := "CHECKSUM TABLE " + table["name"] + " EXTENDED"
		rows, err := donor.QueryRows(t.Context(), query)
		must(t, err)
		if got, want := asked(query), table["name"]+"\t"+rows[0]["Checksum"]; got != want {
			t.Errorf("restored: %q, the donor has %q", got, want)
		}
	}
	position := map[string]string{lab.MySQL: "SELECT @@global.gtid_executed", lab.MariaDB: "SELECT @@global.gtid_slave_pos"}[donor.Engine()]
	want, err := donor.QueryValue(t.Context(), position)
	must(t, err)
	if got := asked(position); want == "" || got != strings.ReplaceAll(want, "\n", "") {
		t.Errorf("restored: gtids %q, the donor has %q", got, want)
	}
}

// startRestoredServer starts a server on a backup as the manifest describes, and returns a function that queries it.
func startRestoredServer(t *testing.T, c *lab.Cluster, backup string, like *lab.Node) func(query string) string {
	t.Helper()
	dir := filepath.Join(c.Dir, "restored")
	info, err := os.Stat(like.Datadir)
	must(t, err)
	st := info.Sys().(*syscall.Stat_t)
	must(t, os.Mkdir(dir, 0o755))
	must(t, os.Chown(dir, int(st.Uid), int(st.Gid)))
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", filepath.Join(backup, "data"), dir).CombinedOutput(); err != nil {
		t.Fatalf("copy the backup: %v: %s", err, out)
	}
	server, err := lab.FindOrDownloadServer(t.Context(), like.Engine(), like.Series(), logWriter{t})
	must(t, err)
	socket, data := filepath.Join(dir, "s"), filepath.Join(dir, "data")
	elsewhere := map[string]string{lab.MySQL: "--innodb-doublewrite-dir=", lab.MariaDB: "--aria-log-dir-path="}[like.Engine()]
	mysqld := exec.Command(like.ServerCommand()[0], append(like.ServerCommand()[1:], "--datadir="+data, "--socket="+socket, //nolint:noctx // ended below
		"--pid-file="+filepath.Join(dir, "pid"), "--log-error="+filepath.Join(dir, "err"), "--tmpdir="+dir, "--skip-networking", "--server-id=99",
		"--log-bin=binlog", "--relay-log=relay", "--innodb-data-home-dir="+data, "--innodb-log-group-home-dir="+data, "--innodb-undo-directory="+data, elsewhere+data)...)
	must(t, mysqld.Start())
	t.Cleanup(func() {
		_ = mysqld.Process.Kill()
		_ = mysqld.Wait()
	})
	root := "root"
	if like.Engine() == lab.MariaDB { // unix_socket asks for the very name
		me, err := user.Current()
		must(t, err)
		root = me.Username
	}
	ask := func(query string) (string, error) {
		out, err := exec.CommandContext(t.Context(), server.Client, "--no-defaults", "-u", root, "-S", socket, "-N", "-B", "-e", query).CombinedOutput()
		return strings.ReplaceAll(strings.TrimSpace(string(out)), "\\n", ""), err
	}
	must(t, lab.WaitFor(t.Context(), time.Minute, "the restored server to answer", func(context.Context) (bool, string) {
		said, err := ask("SELECT 1")
		return err == nil, said
	}))
	return func(query string) string {
		said, err := ask(query)
		if err != nil {
			t.Errorf("%s: %v: %s", query, err, said)
		}
		return said
	}
}
