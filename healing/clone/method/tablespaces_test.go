package method_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
)

// TestCloneRedirectsExternalTablespaces runs on one machine, so the donor's live files are at the paths to which CLONE
// writes. With bind mounts, the cloned files are redirected, and the test start finds them. If a bind mount is missing,
// nothing is written to those paths.
func TestCloneRedirectsExternalTablespaces(t *testing.T) {
	ext := ownedTempDir(t)
	source := startDonor(t, "innodb_directories="+ext)
	node := startReplicaOf(t, source)
	node.exec("STOP REPLICA")
	source.exec("CREATE TABLE d.far (id INT PRIMARY KEY, v VARCHAR(99)) DATA DIRECTORY='"+ext+"'", "INSERT INTO d.far VALUES (1, 'one'), (2, 'two')",
		"CREATE TABLESPACE g ADD DATAFILE '"+ext+"/g.ibd'", "CREATE TABLE d.general (id INT PRIMARY KEY) TABLESPACE g", "INSERT INTO d.general VALUES (7)")
	live := inodesOf(t, ext)
	areas := ownedTempDir(t)
	covers := []sandbox.BindMount{{Target: ext, Source: mkdir(t, areas+"/a")}, {Target: ext + "/d", Source: mkdir(t, areas+"/b")}}
	job := method.Job{ID: "r1", StagingArea: node.data + ".resilver", CloneDir: node.data + ".resilver/new", CommandLine: node.commandLine(),
		Paths: node.paths(t), Tunnel: source.tunnel(cloneUser(t))}
	clone := newClone(t, time.Minute)
	if fits, why := clone.Eligible(t.Context(), method.Facts{Flavor: "mysql", VersionNumber: 90704, HasExternalTablespaces: true}); fits != (os.Geteuid() == 0) {
		t.Fatalf("fits %v as user %d: %s", fits, os.Geteuid(), why)
	}
	wantRefused(t, job, "that was unknown when the rebuild began")
	must(t, os.RemoveAll(job.CloneDir))
	if os.Geteuid() != 0 {
		return // only root can create bind mounts
	}
	job.BindMounts = covers[1:]
	wantRefused(t, job, "that was unknown when the rebuild began")
	must(t, os.RemoveAll(job.CloneDir))
	for _, c := range covers {
		emptyDir(t, c.Source)
	}
	job.BindMounts = covers
	if _, err := clone.Stage(t.Context(), job, func(int64, int64) {}); err != nil {
		t.Fatal(err)
	}
	if got := inodesOf(t, ext); !maps.Equal(got, live) {
		t.Errorf("live files changed: %v, they were %v", got, live)
	}
	rehearsed, err := sandbox.TestStart(t.Context(), sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: job.CommandLine, Paths: job.Paths, StagingArea: job.StagingArea, BindMounts: covers, BootTimeout: time.Minute, Logger: logger(t)},
		Datadir: job.CloneDir, DonorExecuted: source.read("SELECT @@GLOBAL.gtid_executed"),
		Connect: func(socket string) (*mysql.Server, error) { return node.sidecar(t, socket), nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(rehearsed.ExternalTablespaces)
	if want := []string{ext + "/d/far.ibd", ext + "/g.ibd"}; !slices.Equal(rehearsed.ExternalTablespaces, want) {
		t.Errorf("the rehearsal found %v, want %v", rehearsed.ExternalTablespaces, want)
	}
	for i, name := range []string{"a/g.ibd", "b/far.ibd"} {
		if info, err := os.Stat(filepath.Join(areas, name)); err != nil || info.Size() < 64<<10 {
			t.Errorf("%d: %v, %v", i, info, err)
		}
	}
	if left := leftoverProcesses(t, job.StagingArea); len(left) > 0 {
		t.Errorf("processes are left: %v", left)
	}
	if got := source.read("SELECT GROUP_CONCAT(v) FROM d.far"); got != "one,two" || !maps.Equal(inodesOf(t, ext), live) {
		t.Errorf("the live table is %s", got)
	}
	// A test start without the bind mounts rejects the clone.
	_, err = sandbox.TestStart(t.Context(), sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: job.CommandLine, Paths: job.Paths, StagingArea: job.StagingArea, BindMounts: covers[:1], BootTimeout: time.Minute, Logger: logger(t)},
		Datadir: job.CloneDir, DonorExecuted: source.read("SELECT @@GLOBAL.gtid_executed"),
		Connect: func(socket string) (*mysql.Server, error) { return node.sidecar(t, socket), nil },
	})
	if err == nil {
		t.Error("a copy with a tablespace in no cover was taken")
	}
}

// TestMariabackupLeavesExternalTablespacePathsAlone relies on the backup having an external tablespace next to the
// others, with a link to its original path. Without the link, the clone starts with its own file.
func TestMariabackupLeavesExternalTablespacePathsAlone(t *testing.T) {
	ext := ownedTempDir(t)
	donor := newMaria(t, "log_bin=binlog").start().withBackupAccount()
	donor.exec("CREATE DATABASE d", "CREATE TABLE d.far (id INT PRIMARY KEY, v VARCHAR(99)) ENGINE=InnoDB DATA DIRECTORY='"+ext+"'",
		"INSERT INTO d.far VALUES (1, 'copied')")
	d := newTestDonor(t, donor.serverInfo("mariadb", donor.version()), nil)
	m, job := mariabackup(t), newJob(t, d.open)
	if fits, why := m.Eligible(t.Context(), method.Facts{Flavor: "mariadb", VersionNumber: donor.version(), HasExternalTablespaces: true}); !fits {
		t.Fatal(why)
	}
	if _, err := m.Stage(t.Context(), job, func(int64, int64) {}); err != nil {
		t.Fatal(err)
	}
	donor.exec("UPDATE d.far SET v='live'")
	live := inodesOf(t, ext)
	if err := m.Prepare(t.Context(), job); err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(job.CloneDir, "d", "far.isl")
	if text, err := os.ReadFile(link); err != nil || strings.TrimSpace(string(text)) != ext+"/d/far.ibd" {
		t.Fatalf("the link is %q, %v", text, err)
	}
	must(t, os.Rename(link, link+".resilver"))
	copied := mariaOn(t, job.CloneDir).start()
	if got := copied.read("SELECT v FROM d.far"); got != "copied" {
		t.Errorf("the copy has %q", got)
	}
	copied.exec("UPDATE d.far SET v='of the copy'")
	if got := donor.read("SELECT v FROM d.far"); got != "live" || !maps.Equal(inodesOf(t, ext), live) {
		t.Errorf("the live table is %q", got)
	}
}

func emptyDir(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	must(t, err)
	for _, e := range entries {
		must(t, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
}

// inodesOf returns the inode of each file below dir, by path.
func inodesOf(t *testing.T, dir string) map[string]uint64 {
	t.Helper()
	out := map[string]uint64{}
	for path := range fileHashes(t, dir) {
		info, err := os.Stat(path)
		must(t, err)
		out[path] = info.Sys().(*syscall.Stat_t).Ino
	}
	return out
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
