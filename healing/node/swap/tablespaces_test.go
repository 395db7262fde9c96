package swap

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/datadir"
)

// tablespaceFixture is a datadir with external tablespaces next to unrelated files, and a clone whose tablespaces are
// already staged, as a temporary mysqld would leave them.
type tablespaceFixture struct {
	staging  datadir.StagingArea
	ext      string   // the parent of all tablespace directories
	live     []string // the paths of the live server's tablespaces
	incoming []string // the paths of the clone's tablespaces
	dirs     []ManagedDir
}

func newTablespaceFixture(t *testing.T) *tablespaceFixture {
	t.Helper()
	base := tempDirInMemory(t)
	p := setUpIn(t, base)
	f := &tablespaceFixture{staging: p, ext: filepath.Join(base, "ext")}
	writeFile(t, filepath.Join(f.ext, "notes"), "foreign")
	writeFile(t, filepath.Join(f.ext, "lab", "foreign.ibd"), "foreign")
	writeFile(t, filepath.Join(f.ext, "lab", "far.ibdx"), "foreign")
	for _, name := range []string{"g.ibd", "lab/far.ibd", "lab/gone.ibd"} {
		writeFile(t, filepath.Join(f.ext, name), "old "+name)
		uid, gid := datadirOwner()
		must(t, os.Chown(filepath.Join(f.ext, name), uid, gid))
		f.live = append(f.live, filepath.Join(f.ext, name))
	}
	for _, name := range []string{"g.ibd", "lab/far.ibd", "lab/fresh.ibd", "made/x.ibd"} {
		f.incoming = append(f.incoming, filepath.Join(f.ext, name))
	}

	newDatadir(t, p.Path(datadir.NameNew), "new")
	must(t, MakeTablespaceDirs(p, f.incoming))
	var err error
	f.dirs, err = AddTablespaceDirs(p, nil, f.live, f.incoming)
	must(t, err)
	if len(f.dirs) != 3 {
		t.Fatalf("directories: %+v", f.dirs)
	}

	for _, dir := range f.dirs {
		must(t, dir.Prepare("r0"))
		for _, path := range f.incoming {
			if filepath.Dir(path) == dir.Dir.Path {
				writeFile(t, filepath.Join(dir.IncomingDir(""), filepath.Base(path)), "new "+filepath.Base(path))
			}
		}
		must(t, os.MkdirAll(filepath.Join(dir.IncomingDir(""), "lab"), 0o755)) // a nested directory's staging area was mounted here
		must(t, dir.AcceptStagedTablespaces(f.incoming))
	}
	return f
}

// listFiles returns the path and content of each file in the tablespace directories, without their staging areas.
func (f *tablespaceFixture) listFiles(t *testing.T) string {
	t.Helper()
	var out []string
	for line := range strings.Lines(snapshot(t, f.ext)) {
		if !strings.Contains(line, datadir.NameInnerStagingArea) && strings.Contains(line, `"`) {
			path, _, _ := strings.Cut(line, " ")
			_, text, _ := strings.Cut(line, `"`)
			out = append(out, path+" "+strings.TrimSuffix(strings.TrimSpace(text), `"`))
		}
	}
	return strings.Join(out, "\n")
}

const (
	filesBeforeSwap = "g.ibd old g.ibd\nlab/far.ibd old lab/far.ibd\nlab/far.ibdx foreign\nlab/foreign.ibd foreign\nlab/gone.ibd old lab/gone.ibd\nnotes foreign"
	filesAfterSwap  = "g.ibd new g.ibd\nlab/far.ibd new far.ibd\nlab/far.ibdx foreign\nlab/foreign.ibd foreign\nlab/fresh.ibd new fresh.ibd\nmade/x.ibd new x.ibd\nnotes foreign"
)

// A tablespace that cannot be identified, moved or hidden from a temporary mysqld is refused before anything changes
// on disk.
func TestUnsupportedTablespacePathsAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		spoil       func(t *testing.T, p datadir.StagingArea, ext string)
		own, wanted string // below base
		text        string
	}{
		"unrelated file at the path": {wanted: "ext/lab/foreign.ibd", text: "already exists"},
		"a link in the way": {func(t *testing.T, _ datadir.StagingArea, ext string) {
			must(t, os.Symlink("/nowhere", filepath.Join(ext, "lab", "x.ibd")))
		}, "", "ext/lab/x.ibd", "already exists"},
		"live tablespace is a link": {func(t *testing.T, _ datadir.StagingArea, ext string) {
			must(t, os.Symlink("/nowhere", filepath.Join(ext, "lab", "x.ibd")))
		}, "ext/lab/x.ibd", "", "symbolic link"},
		"undo":                      {own: "ext/uu.ibu", text: "only InnoDB .ibd files"},
		"no parent":                 {wanted: "none/lab/x.ibd", text: "cannot create the directory"},
		"in the datadir":            {wanted: "mysql/sub/x.ibd", text: "subdirectory of the datadir"},
		"in the staging area":       {wanted: "mysql.resilver/sub/x.ibd", text: "staging area"},
		"above the datadir":         {wanted: "x.ibd", text: "contains both external tablespaces and the datadir"},
		"at the top of the datadir": {own: "mysql/x.ibd", text: "another path to the datadir"},
		"world-writable directory": {func(t *testing.T, _ datadir.StagingArea, ext string) {
			must(t, os.Chmod(filepath.Join(ext, "lab"), 0o777))
		}, "", "ext/lab/x.ibd", "world-writable"},
		"world-writable parent": {func(t *testing.T, _ datadir.StagingArea, ext string) { must(t, os.Chmod(ext, 0o1777)) },
			"", "ext/other/x.ibd", "world-writable"},
		"a file in place of the directory": {func(t *testing.T, _ datadir.StagingArea, ext string) {
			must(t, os.WriteFile(filepath.Join(ext, "other"), nil, 0o644))
		}, "", "ext/other/x.ibd", "not a directory"},
	} {
		t.Run(name, func(t *testing.T) {
			p, base := setUp(t)
			ext := filepath.Join(base, "ext")
			writeFile(t, filepath.Join(ext, "lab", "foreign.ibd"), "foreign")
			if c.spoil != nil {
				c.spoil(t, p, ext)
			}
			before := snapshot(t, base)
			var own, wanted []string
			if c.own != "" {
				own = []string{filepath.Join(base, c.own)}
			}
			if c.wanted != "" {
				wanted = []string{filepath.Join(base, c.wanted)}
			}
			_, err := AddTablespaceDirs(p, nil, own, wanted)
			var place *datadir.LayoutError
			if !errors.As(err, &place) {
				t.Fatalf("got %v", err)
			}
			wantError(t, err, c.text)
			if snapshot(t, base) != before {
				t.Error("something was touched")
			}
		})
	}
	for _, path := range []string{"t.fara", "../x.ibd", "", "/ext//x.ibd", "/ext/../x.ibd"} {
		if _, err := locateTablespace(path); err == nil {
			t.Errorf("%q was taken", path)
		}
	}
}

// Tablespaces may be created and dropped between cloning and stopping the server.
func TestClaimTablespacesTracksCreatedAndDropped(t *testing.T) {
	f := newTablespaceFixture(t)
	var claimed []ManagedDir
	claim := func(own, wanted []string) (err error) {
		claimed, err = ClaimTablespaces(f.dirs, own, wanted)
		return err
	}
	must(t, claim(f.live[:1], f.incoming[:1]))
	wantError(t, claim(f.live[:1], f.incoming), "lab/far.ibd already exists") // it is no longer a live tablespace, so the file counts as unrelated
	elsewhere := filepath.Join(f.ext, "new", "t.ibd")
	writeFile(t, elsewhere, "live")
	wantError(t, claim(append(f.live, elsewhere), f.incoming), "has appeared")
	wantError(t, claim(append([]string{filepath.Join(f.ext, "gone", "t.ibd")}, f.live...), f.incoming), "check that it is mounted")
	created := filepath.Join(f.ext, "lab", "fresh.ibd")
	writeFile(t, created, "live")
	wantError(t, claim(f.live, f.incoming), "fresh.ibd already exists")
	must(t, claim(append(f.live, created), f.incoming))
	must(t, newSwap(t, f.staging, claimed...).Apply())
	if got := f.listFiles(t); !sameLines(got+"\n", filesAfterSwap+"\nnew/t.ibd live\n") {
		t.Errorf("got\n%s", got)
	}
}

// An unrelated file that appears at the path of one of the clone's tablespaces is neither moved nor replaced.
func TestForeignFileAtTablespacePathStopsSwap(t *testing.T) {
	f := newTablespaceFixture(t)
	s := newSwap(t, f.staging, f.dirs...)
	writeFile(t, filepath.Join(f.ext, "lab", "fresh.ibd"), "foreign")
	if err := s.Apply(); err == nil {
		t.Fatal("it was replaced")
	}
	must(t, s.Revert())
	if got := f.listFiles(t); !sameLines(got+"\n", filesBeforeSwap+"\nlab/fresh.ibd foreign\n") {
		t.Errorf("got\n%s", got)
	}
}

// Adopt accepts only the clone's own tablespaces, and no symbolic links.
func TestAdoptRefusesForeignFiles(t *testing.T) {
	p, base := setUp(t)
	ext := filepath.Join(base, "ext")
	writeFile(t, filepath.Join(ext, "far.ibd"), "old")
	all, err := AddTablespaceDirs(p, nil, []string{filepath.Join(ext, "far.ibd")}, nil)
	must(t, err)
	o := all[0]
	at := func(name string) []string { return []string{filepath.Join(ext, name)} }
	must(t, o.Prepare("r0"))
	writeFile(t, filepath.Join(o.IncomingDir(""), "far.ibd"), "new")
	writeFile(t, filepath.Join(o.IncomingDir(""), "other.ibd"), "of whom?")
	wantError(t, o.AcceptStagedTablespaces(at("far.ibd")), "other.ibd in")
	must(t, os.Remove(filepath.Join(o.IncomingDir(""), "other.ibd")))
	wantError(t, o.AcceptStagedTablespaces(append(at("far.ibd"), at("lost.ibd")...)), "no such file")
	must(t, os.Symlink("/etc/passwd", filepath.Join(o.IncomingDir(""), "lost.ibd")))
	wantError(t, o.AcceptStagedTablespaces(at("lost.ibd")), "far.ibd in")
	wantError(t, o.AcceptStagedTablespaces(append(at("far.ibd"), at("lost.ibd")...)), "is a symbolic link")
}

// A tablespace is moved out of the clone to the directory that its link file names. A table with the same name in
// another schema stays.
func TestLinkedTablespaceIsStagedAtItsTarget(t *testing.T) {
	p, base := setUp(t)
	ext := filepath.Join(base, "ext")
	must(t, os.MkdirAll(filepath.Join(ext, "db"), 0o755))
	newDatadir(t, p.Path(datadir.NameNew), "new")
	flat := mustRef(t, p.Path(datadir.NameNew))
	target := filepath.Join(ext, "db", "t.ibd")
	writeFile(t, filepath.Join(flat.Path, "db", "t.isl"), target+"\n")
	writeFile(t, filepath.Join(flat.Path, "other", "t.ibd"), "stays")
	must(t, datadir.ApplyOwnership(t.Context(), flat, p.Live, nil))
	links, err := HideLinks(flat)
	must(t, err)
	if len(links) != 1 || links[0].Target != target || exists(filepath.Join(flat.Path, "db", "t.isl")) {
		t.Fatalf("links %+v", links)
	}
	all, err := AddTablespaceDirs(p, nil, nil, []string{target})
	must(t, err)
	must(t, all[0].Prepare("r0"))
	must(t, links[0].StageTarget(all, noReserve))
	wantError(t, TablespaceLink{links[0].Schema, filepath.Join(ext, "db", "lost.ibd")}.StageTarget(all, noReserve), "no such file")
	if text, err := os.ReadFile(filepath.Join(flat.Path, "db", "t.isl")); err != nil || string(text) != target+"\n" {
		t.Errorf("the link is %q, %v", text, err)
	}
	if exists(filepath.Join(flat.Path, "db", "t.ibd")) || !exists(filepath.Join(flat.Path, "other", "t.ibd")) || !exists(filepath.Join(flat.Path, "mysql.ibd")) {
		t.Errorf("the copy is\n%s", snapshot(t, flat.Path))
	}
	must(t, newSwap(t, p, all...).Apply())
	if text, err := os.ReadFile(target); err != nil || string(text) != "new" {
		t.Errorf("%q, %v", text, err)
	}
	for i, bad := range []string{"relative/t.ibd", "/ext/db/other.ibd", "", "/ext/../t.ibd"} {
		dir := filepath.Join(base, fmt.Sprint("bad", i))
		writeFile(t, filepath.Join(dir, "db", "t.isl"), bad)
		if _, err := HideLinks(mustRef(t, dir)); err == nil {
			t.Errorf("a link to %q was taken", bad)
		}
	}
}

// The swap must check this, because MySQL would start without the tablespace.
func TestMissingTablespaceStopsSwap(t *testing.T) {
	f := newTablespaceFixture(t)
	s := newSwap(t, f.staging, f.dirs...)
	s.Tablespaces = f.incoming
	must(t, os.Remove(filepath.Join(f.dirs[0].IncomingDir(""), "g.ibd")))
	if wantError(t, s.Apply(), "g.ibd is not among the new files"); f.listFiles(t) != filesBeforeSwap {
		t.Errorf("got\n%s", f.listFiles(t))
	}
}
