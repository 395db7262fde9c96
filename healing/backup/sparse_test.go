package backup

import (
	"bytes"
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"resilver/config"
	"resilver/watchdog/sys/asuser"
)

// writePageCompressed writes a file of 16 KiB pages, of which only the first block has data.
func writePageCompressed(t *testing.T, path string) {
	t.Helper()
	const page, pages = 16 << 10, 200
	file, err := os.Create(path)
	must(t, err)
	defer file.Close()
	must(t, file.Truncate(pages*page+100))
	for i := range int64(pages) {
		_, err := file.WriteAt(bytes.Repeat([]byte("row"), 300), i*page)
		must(t, err)
	}
}

func allocated(t *testing.T, path string) int64 {
	t.Helper()
	var stat unix.Stat_t
	must(t, unix.Stat(path, &stat))
	return stat.Blocks * 512
}

func TestHolesStayHoles(t *testing.T) {
	const preallocated = 1 << 20
	dir, out := newDatadir(t, 1000), t.TempDir()
	writePageCompressed(t, dir+"/shop/compressed.ibd")
	must(t, os.WriteFile(dir+"/ib_logfile0", make([]byte, preallocated), 0o640))

	b := save(t, open(t, config.Backup{Store: t.TempDir()}), dir, scheduled("b1", 0))
	requireUnpacks(t, b, dir)
	_, err := b.Unpack(t.Context(), out, nil)
	must(t, err)

	if got, want := allocated(t, out+"/shop/compressed.ibd"), allocated(t, dir+"/shop/compressed.ibd"); got > want+want/10 {
		t.Errorf("the sparse file takes %d bytes instead of %d", got, want)
	}
	if got := allocated(t, out+"/ib_logfile0"); got < min(preallocated, allocated(t, dir+"/ib_logfile0")) {
		t.Errorf("the preallocated file takes only %d bytes", got)
	}
}

// A backup with --to is such a copy if its directory is on another file system.
func TestHolesStayHolesInCopies(t *testing.T) {
	dir := t.TempDir()
	writePageCompressed(t, dir+"/compressed.ibd")
	for name, tee := range map[string]func(string) io.Writer{"plain": nil, "hashed": func(string) io.Writer { return io.Discard }} {
		must(t, asuser.With(dir, func(d *asuser.Dir) error {
			return d.Copy(t.Context(), "compressed.ibd", asuser.CopyOptions{To: d, As: name, Tee: tee})
		}))
		if files := readTree(t, dir); files[name] != files["compressed.ibd"] {
			t.Errorf("%s: the copy differs", name)
		}
		if got, want := allocated(t, dir+"/"+name), allocated(t, dir+"/compressed.ibd"); got > want+want/10 {
			t.Errorf("%s: the copy takes %d bytes instead of %d", name, got, want)
		}
	}
}
