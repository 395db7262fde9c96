package preflight

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal/journaltest"
)

// TestTightestFileSystemDecidesSpaceCheck also checks that the requirements on one file system are added up.
func TestTightestFileSystemDecidesSpaceCheck(t *testing.T) {
	dir := t.TempDir()
	free, total, err := datadir.FreeSpace(dir)
	if err != nil {
		t.Fatal(err)
	}
	here := datadir.Ref{Path: dir, Dev: 1}
	for name, c := range map[string]struct {
		rooms []layout.SpaceRequirement
		at    string
		need  int64
	}{
		"nothing":   {nil, "", 10},
		"room":      {[]layout.SpaceRequirement{{Dir: here, Bytes: 1 << 10}}, "", 10},
		"too much":  {[]layout.SpaceRequirement{{Dir: here, Bytes: int64(total)}}, " in " + dir, int64(total) + 5},
		"together":  {[]layout.SpaceRequirement{{Dir: here, Bytes: int64(total) / 2}, {Dir: here, Bytes: int64(total)/2 + 2}}, " in " + dir, int64(total)/2*2 + 7},
		"elsewhere": {[]layout.SpaceRequirement{{Dir: here, Bytes: int64(total)}, {Dir: datadir.Ref{Path: dir, Dev: 2}, Bytes: int64(total)}}, " in " + dir, int64(total) + 5},
		"gone":      {[]layout.SpaceRequirement{{Dir: datadir.Ref{Path: dir + "/none"}, Bytes: 1}}, "", 10},
	} {
		g := factCollector{checker: &Checker{Options: Options{MinFree: func(int64) int64 { return 5 }}}}
		g.facts.FreeBytes, g.facts.RequiredBytes = int64(free)/2, 10
		g.checkExternalSpace(c.rooms)
		if g.facts.SpaceAt != c.at || g.facts.RequiredBytes != c.need || (g.facts.SpaceErr != "") != (name == "gone") {
			t.Errorf("%s: need %d%s, %s", name, g.facts.RequiredBytes, g.facts.SpaceAt, g.facts.SpaceErr)
		}
	}
}

// unconfinedHost is a host without option files, on which mysqld may write anywhere.
type unconfinedHost struct{ mysqld.Host }

func (unconfinedHost) OptionFiles(context.Context, sandbox.CommandLine) ([]string, error) {
	return nil, nil
}
func (unconfinedHost) TryWrite(context.Context, sandbox.Options) error { return nil }

// TestUnpreservableFilesAreRefusedBeforeCloning matters because the "own" step would fail only after the whole clone.
func TestUnpreservableFilesAreRefusedBeforeCloning(t *testing.T) {
	p := journaltest.New(t, "", false).StagingArea(t)
	link := filepath.Join(p.Live.Path, "ca.pem")
	paths := map[string]string{"datadir": p.Live.Path, "innodb_data_file_path": "ibdata1:12M:autoextend"}
	for _, name := range []string{"socket", "tmpdir", "log_error", "innodb_log_group_home_dir", "innodb_undo_directory"} {
		paths[name] = ""
	}
	place := func(preserve ...string) string {
		s := &Checker{Options: Options{Instance: mysqld.Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler), Machine: unconfinedHost{}}, Preserve: preserve}}
		g := factCollector{checker: s, ctx: context.Background(), lastSeen: &mysqld.LastSeen{ExternalTablespaces: []string{}, Paths: paths}}
		g.facts.Self.Datadir, g.facts.Self.Flavor = p.Live.Path, "mysql"
		g.checkStaging()
		if why := g.facts.Staging.UnknownReason(); why != "" {
			t.Errorf("not judged: %s", why)
		}
		return g.facts.Staging.Problem
	}
	if err := os.Symlink(filepath.Join(filepath.Dir(p.Live.Path), "elsewhere.pem"), link); err != nil {
		t.Fatal(err)
	}
	if why := place("auto.cnf", "*.pem"); !strings.HasPrefix(why, link+" is a symbolic link") || !strings.Contains(why, "rebuild.preserve") || strings.Contains(why, "\n") {
		t.Errorf("a link: %q", why)
	}
	if why := place("auto.cnf"); why != "" {
		t.Errorf("a link that is not preserved: %q", why)
	}
}
