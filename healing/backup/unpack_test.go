package backup

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"resilver/config"
	"resilver/healing/node/datadir"
	"resilver/watchdog/state"
)

// saveDirectory writes a backup of data into dir, as `resilver backup --to` does.
func saveDirectory(t *testing.T, dir, data string) {
	t.Helper()
	must(t, os.CopyFS(dir+"/data", os.DirFS(data)))
	m := Manifest{Version: VersionDirectory, ID: "v1", Taken: state.StampOf(time.Now().Add(-500 * day))}
	list := sha256.New()
	for path, content := range readTree(t, data) {
		if content != "/" {
			file := datadir.BackupFile{Path: path, Bytes: int64(len(content)), SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(content)))}
			m.Files, m.Bytes = append(m.Files, file), m.Bytes+file.Bytes
			fmt.Fprintf(list, "%s  %s\n", file.SHA256, path)
		}
	}
	m.FilesSHA256 = fmt.Sprintf("%x", list.Sum(nil))
	encoded, err := json.Marshal(m)
	must(t, err)
	must(t, os.WriteFile(dir+"/"+manifestName, encoded, 0o600))
}

func TestListAndFind(t *testing.T) {
	ctx, data := t.Context(), newDatadir(t, 10)
	cfg := config.Backup{Store: t.TempDir()}
	cfg.Dirs = []string{t.TempDir(), cfg.Store + "/"}
	saveDirectory(t, cfg.Dirs[0]+"/v1", data)
	save(t, open(t, cfg), data, scheduled("v2", 0))
	latest := t.TempDir() + "/latest"
	must(t, os.Symlink(cfg.Store+"/v2", latest))

	for _, ref := range []string{"v1", "v2", cfg.Dirs[0] + "/v1/", latest} {
		b, err := Find(ctx, cfg, ref)
		must(t, err)
		requireUnpacks(t, b, data)
	}
	for _, ref := range []string{"v3", cfg.Store, cfg.Store + "/v3"} {
		if _, err := Find(ctx, cfg, ref); !errors.Is(err, ErrNotFound) {
			t.Errorf("find %s: %v", ref, err)
		}
	}

	cfg.Dirs = append(cfg.Dirs, cfg.Store+"/unmounted")
	if all, err := List(ctx, cfg); err == nil || len(all) != 2 || all[0].Location() != cfg.Store+"/v2" || all[1].ID != "v1" {
		t.Errorf("listed %v: %v", all, err)
	}
}

func TestDamagedDirectoryBackup(t *testing.T) {
	for name, damage := range map[string]func(dir string){
		"changed":   func(dir string) { edit(t, dir+"/data/shop/salaries.ibd", replace("row", "raw")) },
		"truncated": func(dir string) { must(t, os.Truncate(dir+"/data/ibdata1", 1)) },
		"missing":   func(dir string) { must(t, os.Remove(dir+"/data/empty")) },
		"added":     func(dir string) { must(t, os.WriteFile(dir+"/data/auto.cnf", nil, 0o600)) },
		"no data":   func(dir string) { must(t, os.RemoveAll(dir+"/data")) },
		"list":      func(dir string) { edit(t, dir+"/"+manifestName, replace(`"empty"`, `"other"`)) },
	} {
		dir := t.TempDir() + "/" + name
		saveDirectory(t, dir, newDatadir(t, 10))
		damage(dir)
		b, err := Find(t.Context(), config.Backup{}, dir)
		must(t, err)
		requireRefused(t, b, ErrDamaged)
	}
}

func TestUnsafeEntriesAreRefused(t *testing.T) {
	outside := t.TempDir()
	for _, header := range []tar.Header{
		{Name: "data/../escaped"}, {Name: "data/a/../../escaped"}, {Name: "../escaped"}, {Name: outside + "/file"}, {Name: "data/" + outside + "/file"},
		{Name: "data/."}, {Name: "data/../escaped/", Typeflag: tar.TypeDir}, {Name: "data/..", Typeflag: tar.TypeDir},
		{Name: "data/link", Typeflag: tar.TypeSymlink, Linkname: outside}, {Name: "data/link", Typeflag: tar.TypeLink, Linkname: "data/first"},
		{Name: "data/fifo", Typeflag: tar.TypeFifo}, {Name: "data/device", Typeflag: tar.TypeChar},
	} {
		// Both manifests and the checksum agree with the archive, so only the entry itself is wrong.
		m := scheduled("a", 0)
		m.Files = []datadir.BackupFile{{Path: "first"}}
		if header.Typeflag != tar.TypeDir {
			m.Files = append(m.Files, datadir.BackupFile{Path: strings.TrimPrefix(header.Name, "data/")})
		}
		inner, err := json.Marshal(m)
		must(t, err)
		var packed bytes.Buffer
		compressor, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedFastest))
		must(t, err)
		archive := tar.NewWriter(compressor)
		must(t, archive.WriteHeader(&tar.Header{Name: manifestName, Size: int64(len(inner))}))
		archive.Write(inner)
		must(t, errors.Join(archive.WriteHeader(&tar.Header{Name: "data/first"}), archive.WriteHeader(&header), archive.Close(), compressor.Close()))

		r := open(t, config.Backup{Store: t.TempDir()})
		m.Archive = &Archive{Name: archiveName, Bytes: int64(packed.Len()), SHA256: fmt.Sprintf("%x", sha256.Sum256(packed.Bytes()))}
		must(t, r.store.Create(t.Context(), "a/"+archiveName, &packed, 0))
		requireRefused(t, &Backup{Manifest: m, repo: r, dir: "a"}, ErrDamaged)
	}
	if written := readTree(t, outside); len(written) > 0 {
		t.Errorf("wrote %v", written)
	}
}

func TestUnpackNeedsEmptyDirectory(t *testing.T) {
	data := newDatadir(t, 10)
	b := save(t, open(t, config.Backup{Store: t.TempDir()}), data, scheduled("a", 0))
	for _, dir := range []string{data, data + "/missing"} {
		if _, err := b.Unpack(t.Context(), dir, nil); err == nil {
			t.Errorf("unpacked into %s", dir)
		}
	}
	requireUnpacks(t, b, data)

	mountPoint := t.TempDir()
	must(t, os.Mkdir(mountPoint+"/"+lostAndFound, 0o700))
	_, err := b.Unpack(t.Context(), mountPoint, nil)
	must(t, err)
}

func TestCancelledUnpackLeavesNothing(t *testing.T) {
	b := save(t, open(t, config.Backup{Store: t.TempDir()}), newDatadir(t, 8<<20), scheduled("a", 0))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := t.TempDir()
	_, err := b.Unpack(ctx, out, func(done, _ int64) {
		if done > 0 {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) || errors.Is(err, ErrDamaged) || len(readTree(t, out)) > 0 {
		t.Errorf("got %v", err)
	}
}

func TestSaveRefusesBadSources(t *testing.T) {
	cfg := config.Backup{Store: t.TempDir()}
	linked, shrinking := newDatadir(t, 10), newDatadir(t, 4<<20)
	must(t, os.Symlink(shrinking+"/ibdata1", linked+"/link"))

	for _, dir := range []string{t.TempDir(), linked + "/missing", linked, shrinking} {
		_, err := open(t, cfg).Save(t.Context(), dir, scheduled("a", 0), func(done, _ int64) {
			if done > 0 {
				_ = os.Truncate(shrinking+"/ibdata1", done)
			}
		})
		if left, _ := fs.Glob(os.DirFS(cfg.Store), "*"); err == nil || len(left) > 0 {
			t.Errorf("%s: %v; the store has %v", dir, err, left)
		}
	}
}
