package schemadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const liveSpaceID = 7

// makeDir creates a directory with the named files in a new datadir. v.frm and w.frm are views, and each tablespace
// but old.ibd has liveSpaceID.
func makeDir(t *testing.T, name, files string) string {
	t.Helper()
	return makeDirIn(t, t.TempDir(), name, files)
}

func makeDirIn(t *testing.T, datadir, name, files string) string {
	t.Helper()
	dir := filepath.Join(datadir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for file := range strings.FieldsSeq(files) {
		data := make([]byte, 64)
		if file == "v.frm" || file == "w.frm" {
			copy(data, viewHeader)
		}
		if file != "old.ibd" {
			data[spaceIDOffset+3] = liveSpaceID
		}
		if err := os.WriteFile(filepath.Join(dir, file), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestOnlyDirectoriesWithoutAReadableTableAreSkipped(t *testing.T) {
	for _, c := range []struct {
		dir, files              string
		skipped, obstacle, kept bool // kept: by a rebuild of this node
	}{
		{dir: "live", files: "db.opt t.frm t.ibd"},
		{dir: "empty"},
		{dir: "created", files: "db.opt all.sql"},
		{dir: "views", files: "db.opt v.frm"},
		{dir: "leftover", files: "db.opt #sql-ib1.ibd"},
		{dir: "shop.old", files: "m.frm m.MYD m.MYI"},
		{dir: "#rocksdb", files: "1.sst"},
		{dir: ".rocksdb", files: "1.sst"},
		{dir: "stale", files: "db.opt old.frm old.ibd m.frm m.MYD"},
		{dir: "lost+found", skipped: true, kept: true},
		{dir: ".ssh", files: "id", skipped: true, kept: true},
		{dir: "dumps", files: "all.sql rows.CSV", skipped: true, kept: true},
		{dir: "copy", files: "db.opt t.frm t.ibd p.frm p#P#p0.ibd", skipped: true},
		{dir: "aged_copy", files: "db.opt t.frm t.ibd old.frm old.ibd", skipped: true},
		{dir: "stray", files: "db.opt old.frm old.ibd"},
		{dir: "views_and_stray", files: "db.opt v.frm old.frm old.ibd"},
		{dir: "views_and_copy", files: "db.opt v.frm t.frm t.ibd", obstacle: true},
		{dir: "tablespaces", files: "t.ibd", skipped: true},
		{dir: "mixed", files: "db.opt t.frm t.ibd m.frm m.MYD", obstacle: true},
		{dir: "memory", files: "db.opt t.frm t.ibd m.frm", obstacle: true},
		{dir: "a,live", files: "all.sql", kept: true},
		{dir: "b,live", files: "t.frm t.ibd", obstacle: true},
	} {
		dir := makeDir(t, c.dir, c.files)
		innodb := Dictionary{ReadAt: time.Now().Add(time.Hour), Dirs: map[string]bool{"live": true}, SpaceIDs: map[uint32]bool{liveSpaceID: true}}
		survey, err := Take(filepath.Dir(dir), nil, innodb)
		if err != nil || len(survey.Foreign) > 0 != c.skipped || len(survey.Obstacles) > 0 != c.obstacle || IsForeign(dir) != c.kept {
			t.Errorf("%+v: got %+v, kept: %t: %v", c, survey, IsForeign(dir), err)
		}
	}
}

func TestSchemaCreatedAfterTheDictionaryWasReadIsNotSkipped(t *testing.T) {
	innodb := Dictionary{ReadAt: time.Now()}
	survey, err := Take(filepath.Dir(makeDir(t, "shop", "db.opt t.frm t.ibd")), nil, innodb)
	if err != nil || len(survey.Foreign) > 0 {
		t.Errorf("%+v: %v", survey, err)
	}
}

func TestLinkLoopIsAnObstacleAndADanglingLinkIsNot(t *testing.T) {
	for target, obstacles := range map[string]int{"link": 1, "missing": 0} {
		datadir := t.TempDir()
		if err := os.Symlink(target, filepath.Join(datadir, "link")); err != nil {
			t.Fatal(err)
		}
		if survey, err := Take(datadir, nil, Dictionary{}); err != nil || len(survey.Obstacles) != obstacles {
			t.Errorf("a link to %s: %+v: %v", target, survey, err)
		}
	}
}

func TestDirectoryWithViewsIsSkippedOnlyIfTheyAreCopies(t *testing.T) {
	for _, c := range []struct {
		name, files       string
		redefined, isCopy bool
	}{
		{name: "a copy", files: "db.opt t.frm t.ibd v.frm", isCopy: true},
		{name: "a view of its own", files: "db.opt t.frm t.ibd v.frm w.frm"},
		{name: "another view of the same name", files: "db.opt t.frm t.ibd v.frm", redefined: true},
		{name: "a table of another schema", files: "db.opt u.frm u.ibd v.frm"},
	} {
		datadir := filepath.Dir(makeDir(t, "live", "db.opt t.frm t.ibd v.frm"))
		dir := makeDirIn(t, datadir, "other", c.files)
		if c.redefined {
			if err := os.WriteFile(filepath.Join(dir, "v.frm"), []byte(viewHeader+"\nquery=select 2"), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		innodb := Dictionary{ReadAt: time.Now().Add(time.Hour), Dirs: map[string]bool{"live": true}, SpaceIDs: map[uint32]bool{liveSpaceID: true}}
		survey, err := Take(datadir, nil, innodb)
		if err != nil || len(survey.Foreign) > 0 != c.isCopy || len(survey.Obstacles) > 0 == c.isCopy {
			t.Errorf("%s: %+v: %v", c.name, survey, err)
		}
	}
}
