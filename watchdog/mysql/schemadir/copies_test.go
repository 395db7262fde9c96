package schemadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestRecordAppliesOnlyToTheUnchangedCopy(t *testing.T) {
	for name, c := range map[string]struct {
		change func(dir string) error
		isCopy bool
	}{
		"unchanged":     {func(string) error { return nil }, true},
		"a note":        {func(dir string) error { return os.WriteFile(dir+"/README", nil, 0o600) }, true},
		"a new table":   {func(dir string) error { return os.WriteFile(dir+"/m.frm", nil, 0o600) }, false},
		"a new mode":    {func(dir string) error { return os.Chmod(dir, 0o750) }, false},
		"a file's mode": {func(dir string) error { return os.Chmod(dir+"/old.frm", 0o640) }, false},
		"a written one": {func(dir string) error { return os.Chtimes(dir+"/old.ibd", time.Time{}, time.Unix(1, 0)) }, false},
	} {
		dir := makeDir(t, "bak", "db.opt old.frm old.ibd")
		datadir := filepath.Dir(dir)
		if err := os.WriteFile(filepath.Join(datadir, RecordName), Record(datadir, []string{"bak"}), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := c.change(dir); err != nil {
			t.Fatal(err)
		}

		// The dictionary is another server's, and has none of the copy's tablespace ids.
		survey, err := Take(datadir, nil, Dictionary{ReadAt: time.Now()})
		if err != nil || len(survey.Foreign) > 0 != c.isCopy || IsForeign(dir) != c.isCopy {
			t.Errorf("%s: %+v, kept: %t: %v", name, survey, IsForeign(dir), err)
		}
		if survey, err := Take(datadir, nil, Dictionary{Dirs: map[string]bool{"bak": true}}); err != nil || len(survey.Copies) > 0 {
			t.Errorf("%s, with a table that InnoDB knows: %+v: %v", name, survey, err)
		}
	}
}

// A schema can be recorded while mysqld may not read it, and become readable in ways that its files do not show.
func TestRecordHidesNoReadableTableFromAClone(t *testing.T) {
	datadir := filepath.Dir(makeDir(t, "old", "db.opt m.frm m.MYD m.MYI"))
	if err := os.WriteFile(filepath.Join(datadir, RecordName), Record(datadir, []string{"old"}), 0o600); err != nil {
		t.Fatal(err)
	}

	survey, err := Take(datadir, nil, Dictionary{ReadAt: time.Now().Add(time.Hour)})
	if err != nil || len(survey.Foreign) > 0 || len(survey.Copies) > 0 {
		t.Errorf("%+v: %v", survey, err)
	}
}

func TestMySQLCopiesInALinkedDatadirHaveTheirRealPaths(t *testing.T) {
	datadir := filepath.Dir(makeDir(t, "bak", "t.ibd"))
	makeDirIn(t, datadir, "logs", "t.ibd")
	makeDirIn(t, datadir, "undo", "u.ibu")
	link := filepath.Join(t.TempDir(), "mysql")
	if err := os.Symlink(datadir, link); err != nil {
		t.Fatal(err)
	}

	catalog := Catalog{ReadAt: time.Now().Add(time.Hour), Paths: []string{link + "/logs/binlog"}, Tablespaces: map[uint32]string{9: link + "/undo/u.ibu"}}
	for _, path := range []string{link, datadir} {
		copies, err := FindCopies(path, catalog)
		if err != nil || !slices.Equal(copies.Scanned, []string{datadir + "/bak"}) {
			t.Errorf("%s: %+v: %v", path, copies, err)
		}
	}
}

func TestCopyThatMariaDBIgnoresIsListed(t *testing.T) {
	innodb := Dictionary{ReadAt: time.Now().Add(time.Hour), SpaceIDs: map[uint32]bool{liveSpaceID: true}}
	survey, err := Take(filepath.Dir(makeDir(t, "bak", "db.opt t.frm t.ibd")), []string{"bak"}, innodb)
	if err != nil || !slices.Equal(survey.Copies, []string{"bak"}) || len(survey.Foreign) > 0 {
		t.Errorf("%+v: %v", survey, err)
	}
}

func TestMySQLCopiesExcludeWhatTheServerUses(t *testing.T) {
	datadir := filepath.Dir(makeDir(t, "shop", "t.ibd"))
	for _, dir := range [][2]string{
		{"bak", "t.ibd"}, {"bak/shop", "t.ibd"}, {"myisam", "m.MYD m_1.sdi"}, {".hidden", "t.ibd"}, {"#innodb_temp", "t.ibd"},
		{"saved", "all.sql"}, {"saved/monday", "undo_001"}, {"undo", "u.ibu"}, {"logs", "t.ibd"}, {"moved", "old.ibd"},
	} {
		makeDirIn(t, datadir, dir[0], dir[1])
	}
	in := func(name string) string { return filepath.Join(datadir, name) }
	catalog := Catalog{
		ReadAt:      time.Now().Add(time.Hour),
		IsSchema:    func(dir string) bool { return dir == "shop" },
		Paths:       []string{in("logs/binlog")},
		Tablespaces: map[uint32]string{liveSpaceID: in("shop/t.ibd"), 0: in("shop/old.ibd"), 9: in("undo/u.ibu")},
	}

	copies, err := FindCopies(datadir, catalog)
	if err != nil || !slices.Equal(copies.Names, []string{"bak", "myisam"}) || !slices.Equal(copies.Scanned, []string{in("bak"), in("saved/monday")}) {
		t.Errorf("%+v: %v", copies, err)
	}

	copies, err = FindCopies(datadir, Catalog{Paths: []string{in("undo")}})
	if err != nil || len(copies.Names) > 0 || !slices.Equal(copies.Scanned, []string{in("saved/monday")}) {
		t.Errorf("without a server: %+v: %v", copies, err)
	}
}
