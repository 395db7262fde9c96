package cli

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/watchdog/state"
)

// restoreFixture is a store with backups of tiny datadirs.
type restoreFixture struct {
	t          *testing.T
	dir, store string
	to         string
}

func newRestoreFixture(t *testing.T) *restoreFixture {
	dir, err := os.MkdirTemp("/tmp", "resilver-test-") // another user cannot enter t.TempDir
	f := &restoreFixture{t: t, dir: dir, store: dir + "/store", to: dir + "/restored"}
	f.must(err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	f.must(errors.Join(os.Chmod(dir, 0o755), os.Mkdir(f.store, 0o755)))
	return f
}

func (f *restoreFixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *restoreFixture) write(name, text string, mode os.FileMode) string {
	f.t.Helper()
	path := filepath.Join(f.dir, name)
	f.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), mode)))
	return path
}

func testManifest(id, cluster string, age time.Duration) backup.Manifest {
	return backup.Manifest{ID: id, Cluster: cluster, Node: "db2", Flavor: "mysql", ServerVersion: "8.4.3", Scheduled: true, Taken: state.StampOf(time.Now().Add(-age))}
}

func (f *restoreFixture) save(m backup.Manifest, recipients ...string) *backup.Backup {
	f.t.Helper()
	f.write("source/ibdata1", m.ID, 0o640)
	f.write("source/mysql/user.ibd", "users", 0o640)
	repo, err := backup.Open(config.Backup{Store: f.store, Age: config.Age{Recipients: recipients}})
	f.must(err)
	b, err := repo.Save(f.t.Context(), f.dir+"/source", m, nil)
	f.must(err)
	return b
}

// run runs a command with the configuration of the cluster "a", and checks its exit code and output.
func (f *restoreFixture) run(wantCode int, want string, args ...string) string {
	f.t.Helper()
	file := f.write("resilver.yaml", loopbackConfig+"state_dir: "+f.dir+"/state\nbackup: {store: "+f.store+"}\n", 0o600)
	stdout, stderr, code := runCLI(f.t.Context(), append(args, "--config", file)...)
	if code != wantCode || !strings.Contains(stdout+stderr, want) {
		f.t.Fatalf("%v: exit code %d, want %d and %q:\n%s%s", args, code, wantCode, want, stdout, stderr)
	}
	return stdout
}

func (f *restoreFixture) requireRestored(id string) {
	f.t.Helper()
	if text, err := os.ReadFile(f.to + "/ibdata1"); err != nil || string(text) != id {
		f.t.Fatalf("the directory has backup %q, %v; want %s", text, err, id)
	}
}

func (f *restoreFixture) requireNothingRestored() {
	f.t.Helper()
	if _, err := os.Stat(f.to); !errors.Is(err, fs.ErrNotExist) {
		f.t.Fatalf("%s is left: %v", f.to, err)
	}
}

func TestBackupListShowsEachBackup(t *testing.T) {
	f := newRestoreFixture(t)
	f.run(0, "There is no backup in "+f.store, "backup", "list")
	f.run(0, "[]", "backup", "list", "--json")

	f.must(f.save(testManifest("old", "a", 50*time.Hour)).Hold(t.Context(), "test"))
	manual := testManifest("new", "b", time.Hour)
	manual.Scheduled, manual.Encryption = false, &backup.Encryption{}
	f.save(manual)

	lines := strings.Split(f.run(0, "", "backup", "list"), "\n")
	for i, want := range []string{"UTC 1h00m 8 B b db2 MySQL 8.4.3 manual tables no - -", "UTC 2d02h 8 B a db2 MySQL 8.4.3 scheduled no yes - -"} {
		if got := strings.Join(strings.Fields(lines[i+1]), " "); !strings.HasSuffix(got, want) {
			t.Errorf("line %q, want %q", got, want)
		}
	}
	var list []listedBackup
	f.must(json.Unmarshal([]byte(f.run(0, "", "backup", "list", "-o", "json")), &list))
	if len(list) != 2 || !list[1].Held || list[1].Location != f.store+"/old" {
		t.Errorf("%+v", list)
	}

	f.run(1, f.dir+"/unmounted", "backup", "list", "--from", f.dir+"/unmounted")
	f.run(2, "--s3-endpoint", "backup", "list", "--from", "ftp://127.0.0.1/x")
	f.run(2, "without a bucket", "backup", "list", "--s3-endpoint", "127.0.0.1")
}

func TestBackupListSaysWhyABackupIsKept(t *testing.T) {
	f := newRestoreFixture(t)
	m := testManifest("first", "a", time.Hour)
	m.ClusterID = "c1"
	b := f.save(m)
	f.must(b.Repository().HoldPeriodic(t.Context(), b.ClusterID, config.Backup{KeepWeekly: 1, KeepMonthly: 12}, time.Now()))
	taken := b.Taken.UTC()
	until := time.Date(taken.Year()+1, taken.Month()+1, 1, 0, 0, 0, 0, time.UTC)

	f.run(0, "monthly until "+until.Format(time.DateOnly)+", weekly until ", "backup", "list")
	var list []listedBackup
	f.must(json.Unmarshal([]byte(f.run(0, `"kept"`, "backup", "list", "--json")), &list))
	if got := list[0]; got.Held || len(got.Kept) != 2 || got.Kept[0].Period != "monthly" || !got.Kept[0].Until.Equal(until) {
		t.Errorf("%+v", got)
	}
}

func TestRestoreTakesThisClustersNewestBackup(t *testing.T) {
	f := newRestoreFixture(t)
	f.run(1, "there is no backup", "restore", "--to", f.to)
	f.save(testManifest("foreign", "b", time.Minute))
	f.run(2, "other clusters than a (b)", "restore", "--to", f.to)
	f.requireNothingRestored()

	f.save(testManifest("old", "a", 2*time.Hour))
	f.save(testManifest("new", "a", time.Hour))
	f.must(os.MkdirAll(f.to+"/lost+found", 0o700))
	f.run(0, "Newest backup: new of cluster a", "restore", "--to", f.to)
	f.requireRestored("new")
	if holds, _ := filepath.Glob(f.store + "/*/hold-*"); len(holds) > 0 {
		t.Errorf("holds are left: %v", holds)
	}

	f.run(1, "already holds backup new", "restore", "--to", f.to)
	f.run(1, "already holds backup new", "restore", "old", "--to", f.to, "--serve")
	f.requireRestored("new")
}

func TestRestoreNeverWritesOverData(t *testing.T) {
	f := newRestoreFixture(t)
	f.save(testManifest("b1", "a", time.Hour))
	f.write("live/ibdata1", "precious", 0o640)
	f.must(os.Symlink("live", f.dir+"/link"))

	f.run(1, "is not empty", "restore", "--to", f.dir+"/live")
	f.run(1, "is inside the datadir", "restore", "--to", f.dir+"/link/sub")
	f.run(1, "is not a directory", "restore", "--to", f.dir+"/resilver.yaml")
	f.run(1, "mkdir -p", "restore", "--to", f.dir+"/unmounted/sub")
	f.run(2, "--to DIR", "restore")
	if entries, err := os.ReadDir(f.dir + "/live"); err != nil || len(entries) != 1 {
		t.Errorf("the datadir has %v, %v", entries, err)
	}
}

func TestRestoreOfDamagedOrOversizedBackupLeavesNothing(t *testing.T) {
	f := newRestoreFixture(t)
	b := f.save(testManifest("b1", "a", time.Hour))
	archive := "store/b1/" + b.Archive.Name
	sound, err := os.ReadFile(filepath.Join(f.dir, archive))
	f.must(err)

	f.write(archive, string(sound[:len(sound)-8])+"damaged!", 0o600)
	f.run(1, "the backup is damaged", "restore", "--to", f.to)
	f.requireNothingRestored()

	f.write(archive, string(sound), 0o600)
	f.run(0, "100%", "restore", "--to", f.to)
	f.requireRestored("b1")

	b.Bytes = 1 << 60
	manifest, err := json.Marshal(b.Manifest)
	f.must(err)
	f.write("store/b1/manifest.json", string(manifest), 0o600)
	f.run(1, "free some space", "restore", "--to", f.dir+"/other")
}

func TestRestoreReadsVersion1AndAge(t *testing.T) {
	f := newRestoreFixture(t)
	m := testManifest("v1", "a", time.Hour)
	file := datadir.BackupFile{Path: "ibdata1", Bytes: 2, SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte("v1")))}
	m.Version, m.Scheduled, m.Bytes, m.Files = 1, false, 2, []datadir.BackupFile{file}
	m.FilesSHA256 = fmt.Sprintf("%x", sha256.Sum256([]byte(file.SHA256+"  ibdata1\n")))
	manifest, err := json.Marshal(m)
	f.must(err)
	f.write("elsewhere/v1/manifest.json", string(manifest), 0o600)
	f.write("elsewhere/v1/data/ibdata1", "v1", 0o600)
	f.run(0, `"directory": "`+f.to, "restore", f.dir+"/elsewhere/v1", "--to", f.to, "-o", "json")
	f.requireRestored("v1")

	identity, err := age.GenerateHybridIdentity()
	f.must(err)
	f.save(testManifest("secret", "a", time.Hour), identity.Recipient().String())
	f.to = f.dir + "/second"
	f.run(1, "--identity FILE", "restore", "--to", f.to)
	f.requireNothingRestored()
	f.run(0, "", "restore", "--to", f.to, "--identity", f.write("identity", identity.String(), 0o600))
	f.requireRestored("secret")
}

func TestServeRefusesBeforeDownloading(t *testing.T) {
	f := newRestoreFixture(t)
	m := testManifest("b1", "a", time.Hour)
	const masterKey = "INNODBKey-aaaaaaaa-0000-0000-0000-000000000001-2"
	m.Encryption = &backup.Encryption{KeyFile: "/keys/keyring", MasterKey: masterKey}
	f.save(m)

	refused := func(version, want string, flags ...string) {
		t.Helper()
		server := f.write("mysqld", "#!/bin/sh\necho mysqld  Ver "+version+" for Linux\n", 0o755)
		if os.Geteuid() == 0 {
			flags = append(flags, "--user", "daemon")
		}
		f.run(1, want, append([]string{"restore", "--to", f.to, "--serve", "--mysqld", server}, flags...)...)
		f.requireNothingRestored()
	}
	refused("10.11.18-MariaDB", "install MySQL 8.4")
	refused("8.0.43", "is MySQL 8.0.43")
	refused("8.4.9", "pass a copy of /keys/keyring from db2")
	refused("8.4.9", "cannot read the keyring", "--keyring", f.dir+"/missing")
	refused("8.4.9", "lacks the master key "+masterKey, "--keyring", f.write("keyring", `{"elements": []}`, 0o600))
}
