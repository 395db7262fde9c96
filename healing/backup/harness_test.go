package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/config"
	"resilver/watchdog/state"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, cfg config.Backup) *Repository {
	t.Helper()
	r, err := Open(cfg)
	must(t, err)
	return r
}

// newDatadir returns a directory with a few files, one of which has size incompressible bytes.
func newDatadir(t testing.TB, size int) string {
	t.Helper()
	dir := t.TempDir()
	random := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	must(t, os.Mkdir(dir+"/shop", 0o750))
	must(t, os.Mkdir(dir+"/#innodb_temp", 0o750))
	for name, data := range map[string][]byte{
		"ibdata1": random, "empty": nil, "shop/salaries.ibd": bytes.Repeat([]byte("row"), 1000), "shop/" + strings.Repeat("é", 100): []byte("long"),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), data, 0o640))
	}
	return dir
}

// readTree returns the contents of the files below dir, and "/" for each directory.
func readTree(t testing.TB, dir string) map[string]string {
	t.Helper()
	tree := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		data := []byte("/")
		if err == nil && !d.IsDir() {
			data, err = os.ReadFile(path)
		}
		if path != dir {
			tree[path[len(dir)+1:]] = string(data)
		}
		return err
	}))
	return tree
}

const day = 24 * time.Hour

// scheduled returns the manifest of a scheduled backup of the cluster with the ID c1.
func scheduled(id string, age time.Duration) Manifest {
	return Manifest{ID: id, Cluster: "orders", ClusterID: "c1", Scheduled: true, Taken: state.StampOf(time.Now().Add(-age))}
}

func save(t testing.TB, r *Repository, dir string, m Manifest) *Backup {
	t.Helper()
	b, err := r.Save(t.Context(), dir, m, nil)
	must(t, err)
	return b
}

// listed returns the IDs of the backups, newest first and separated by spaces.
func listed(t testing.TB, r *Repository) string {
	t.Helper()
	backups, err := r.List(t.Context())
	must(t, err)
	var ids []string
	for _, b := range backups {
		ids = append(ids, b.ID)
	}
	return strings.Join(ids, " ")
}

// withAge returns cfg with a new recipient and its identity.
func withAge(t testing.TB, cfg config.Backup) config.Backup {
	t.Helper()
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // the stock age 1.1 must open it
	must(t, err)
	cfg.Age = config.Age{Recipients: []string{identity.Recipient().String()}, IdentityFile: t.TempDir() + "/identity"}
	must(t, os.WriteFile(cfg.Age.IdentityFile, []byte("# a comment\n"+identity.String()+"\n"), 0o600))
	return cfg
}

// edit replaces the content of a file.
func edit(t testing.TB, path string, change func([]byte) []byte) {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	must(t, os.WriteFile(path, change(data), 0o600))
}

func replace(old, new string) func([]byte) []byte {
	return func(data []byte) []byte { return bytes.Replace(data, []byte(old), []byte(new), 1) }
}

// requireUnpacks checks that b yields the files of dir, and returns its full manifest.
func requireUnpacks(t testing.TB, b *Backup, dir string) Manifest {
	t.Helper()
	must(t, b.CheckReadable(t.Context()))
	out := t.TempDir()
	var done, total int64
	m, err := b.Unpack(t.Context(), out, func(d, t int64) { done, total = d, t })
	must(t, err)
	if !maps.Equal(readTree(t, dir), readTree(t, out)) || done != b.Bytes || total != b.Bytes {
		t.Fatalf("the files differ, or the progress ended at %d of %d", done, total)
	}
	return m
}

// requireRefused checks that unpacking b fails with want and leaves nothing.
func requireRefused(t testing.TB, b *Backup, want error) {
	t.Helper()
	parent := t.TempDir()
	must(t, os.Mkdir(parent+"/out", 0o700))
	if _, err := b.Unpack(t.Context(), parent+"/out", nil); !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
	if left := readTree(t, parent); len(left) != 1 {
		t.Errorf("%v remain", slices.Collect(maps.Keys(left)))
	}
}

// childJob is what a child process saves. With PauseAt, it reports that many bytes as read, and waits to be killed.
type childJob struct {
	Config   config.Backup
	Dir      string
	Manifest Manifest
	PauseAt  int64
	UnpackTo string
}

const childVariable = "BACKUP_TEST_CHILD"

func (job childJob) command(t testing.TB) *exec.Cmd {
	encoded, err := json.Marshal(job)
	must(t, err)
	child := exec.CommandContext(t.Context(), os.Args[0])
	child.Env, child.Stderr = append(os.Environ(), childVariable+"="+string(encoded)), os.Stderr
	return child
}

func (job childJob) run(ctx context.Context) error {
	r, err := Open(job.Config)
	if err != nil {
		return err
	}
	b, err := r.Save(ctx, job.Dir, job.Manifest, func(done, _ int64) {
		if job.PauseAt > 0 && done >= job.PauseAt {
			fmt.Println("paused")
			time.Sleep(time.Minute)
		}
	})
	if err == nil && job.UnpackTo != "" {
		_, err = b.Unpack(ctx, job.UnpackTo, nil)
	}
	// The parent's rusage would include its own memory at the time of the fork.
	status, _ := os.ReadFile("/proc/self/status")
	fmt.Printf("%s", regexp.MustCompile(`VmHWM:.*`).Find(status))
	return err
}

func TestMain(m *testing.M) {
	var job childJob
	if json.Unmarshal([]byte(os.Getenv(childVariable)), &job) != nil {
		m.Run()
	} else if err := job.run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
