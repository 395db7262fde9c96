package inventory

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/sys/asuser"
)

// makeDir creates a directory with the named empty files.
func makeDir(t *testing.T, files string) string {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	for file := range strings.FieldsSeq(files) {
		path := filepath.Join(dir, file)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func filesIn(t *testing.T, dir string) string {
	t.Helper()
	paths, err := filepath.Glob(dir + "/*/*")
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(strings.Join(paths, " "), dir+"/", "")
}

func newBackup(datadir string) *Backup {
	decode := func(names []string) ([]string, error) {
		decoded := slices.Clone(names)
		for i := range decoded {
			decoded[i] = strings.NewReplacer("@002d", "-", "@0009", "\t").Replace(decoded[i])
		}
		return decoded, nil
	}
	later := time.Now().Add(time.Hour)
	return &Backup{Datadir: datadir, Excluded: []string{"ignored"}, ExcludedAt: later, Decode: decode, started: later}
}

func TestTableCreatedInASkippedDirectoryFailsTheBackup(t *testing.T) {
	for file, fails := range map[string]bool{"ignored/t.frm": true, "ignored/db.opt": true, "ignored/all.sql": false} {
		backup := newBackup(makeDir(t, file))
		backup.ExcludedAt = time.Now().Add(-time.Minute)
		if _, err := backup.Take(); (err != nil) != fails {
			t.Errorf("%s: %v", file, err)
		}
	}
}

func TestCloneIsComparedWithTheDonorsFiles(t *testing.T) {
	for name, c := range map[string]struct{ donor, clone, problem, left string }{
		"equal":                    {donor: "s/db.opt s/t.frm s/t.ibd", clone: "s/db.opt s/t.frm s/t.ibd"},
		"a schema is missing":      {donor: "s/db.opt", problem: "s/db.opt is missing"},
		"rows are missing":         {donor: "s/t.frm s/t.MYD s/t.MYI", clone: "s/t.frm s/t.MYI", problem: "s/t.MYD is missing"},
		"a partition is missing":   {donor: "s/t.frm s/t#P#p0.ibd", clone: "s/t.frm", problem: "s/t#P#p0.ibd is missing"},
		"a trigger is missing":     {donor: "s/t.frm s/t.TRG", clone: "s/t.frm", problem: "s/t.TRG is missing"},
		"a tablespace is left":     {donor: "s/db.opt", clone: "s/db.opt s/t.ibd", problem: "s/t.ibd is left over"},
		"one in a dropped schema":  {clone: "s/t.ibd", problem: "s/t.ibd is left over"},
		"an external tablespace":   {donor: "s/t.frm s/t.isl", clone: "s/t.frm s/t.ibd s/t.isl"},
		"its link alone":           {donor: "s/t.frm s/t.isl", clone: "s/t.frm s/t.isl", problem: "s/t.ibd is missing"},
		"a running ALTER TABLE":    {donor: "s/t.frm s/#sql-1.ibd s/t#P#p0#TMP#.ibd s/FTS_1_CONFIG.ibd", clone: "s/FTS_2_CONFIG.ibd s/t.frm"},
		"files that are no tables": {donor: "s/orphan.MAD s/dump.sql dumps/all.sql ignored/t.frm lost+found/t.frm"},
		"dropped tables":           {donor: "s/t.frm", clone: "gone/u.MYD s/t.MAD s/t.frm s/u.CSV", left: "s/t.frm"},
		"other engines' files":     {clone: "#rocksdb/1.sst"},
	} {
		t.Run(name, func(t *testing.T) {
			taken, err := newBackup(makeDir(t, c.donor)).Take()
			data, jsonErr := json.Marshal(taken)
			dir := makeDir(t, c.clone)
			if err := errors.Join(err, jsonErr, os.WriteFile(filepath.Join(dir, fileName), data, 0o600)); err != nil {
				t.Fatal(err)
			}

			err = asuser.With(dir, func(clone *asuser.Dir) error {
				inv, err := Read(clone)
				if err != nil {
					return err
				}
				return errors.Join(inv.RemoveDroppedTables(clone), inv.Verify(clone))
			})

			if c.problem != "" {
				if !errors.Is(err, ErrMismatch) || !strings.Contains(err.Error(), c.problem) {
					t.Errorf("got %v, want %s", err, c.problem)
				}
				return
			}
			if c.left == "" {
				c.left = c.clone
			}
			if got := filesIn(t, dir); err != nil || got != c.left {
				t.Errorf("the clone has %q, want %q: %v", got, c.left, err)
			}
		})
	}
}

func TestCloneFromAnOlderDonorHasNoInventory(t *testing.T) {
	err := asuser.With(makeDir(t, "s/t.frm"), func(clone *asuser.Dir) error {
		inv, err := Read(clone)
		if inv != nil {
			t.Errorf("got %+v", inv)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

func TestNewLogOnlyCopiesTablesThatStillExist(t *testing.T) {
	datadir := makeDir(t, "s/a@002db.frm s/a@002db.MYD s/inno.frm s/inno.ibd s/same.frm s/same.MYD mysql/slow_log.frm mysql/slow_log.CSV")
	log := strings.ReplaceAll(`now|DROP|DATABASE|0|s||
now|RENAME|MyISAM|0|s|old|1|MyISAM|0|s|a@002db|1
now|ALTER|InnoDB|0|s|inno|2|InnoDB|0|s|inno|3
now|ALTER|CSV|0|mysql|slow_log|4|CSV|0|mysql|slow_log|5
`, "|", "\t")
	if err := os.WriteFile(datadir+"/ddl.log", []byte(log), 0o600); err != nil {
		t.Fatal(err)
	}

	inv, err := newBackup(datadir).Take()
	if err != nil {
		t.Fatal(err)
	}

	got, err := os.ReadFile(datadir + "/ddl.log")
	want := "-|DROP|DATABASE|0|s/a@002db.MYD||changed\n-|CREATE|MyISAM|0|s|a-b|changed\n"
	if text := strings.ReplaceAll(string(got), "\t", "|"); err != nil || text != want {
		t.Errorf("the new log is %q, want %q: %v", text, want, err)
	}
	if len(inv.Changed) != 1 || inv.Changed[0].String() != "s.inno" {
		t.Errorf("changed InnoDB tables: %v", inv.Changed)
	}
}

func TestTableThatTheLogCannotNameFailsTheBackup(t *testing.T) {
	b := newBackup(makeDir(t, "s/a@0009b.frm s/a@0009b.MYD ddl.log"))
	if err := b.Begin(); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Take(); err == nil {
		t.Error("the table was not copied again, without an error")
	}
}
