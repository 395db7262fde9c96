package backup

import (
	"bytes"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config"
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

func TestSmoke(t *testing.T) {
	cfg := config.Backup{Store: t.TempDir()}
	src := newDatadir(t, 3<<20)
	must(t, open(t, cfg).CheckWritable(t.Context()))
	_, err := open(t, cfg).Save(t.Context(), src, Manifest{ID: "a", Scheduled: true}, nil)
	must(t, err)
	b, err := Find(t.Context(), cfg, "a")
	must(t, err)
	must(t, b.Hold(t.Context(), "x"))
	out := t.TempDir()
	_, err = b.Unpack(t.Context(), out, nil)
	must(t, err)
	if !maps.Equal(readTree(t, src), readTree(t, out)) {
		t.Error("the files differ")
	}
}
