package sandbox

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestMatchingLinesFollowsIncludesAndGroups(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "conf.d"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"my.cnf":            "[client]\nread_only=ON\n[mysqld]\nport=1\n!includedir conf.d/\n!include other.cnf\n!include none.cnf\n",
		"conf.d/b.cnf":      "# ours\n[mariadbd-10.11]\nread-only = 1 # closed\nread_only=OFF\n#super_read_only=ON\n",
		"conf.d/a.cnf":      "[mysqld]\n  super_read_only\n[mysqld2]\nread_only=ON\n",
		"conf.d/a.cnf.save": "[mysqld]\nread_only=ON\n",
		"other.cnf":         "!include my.cnf\n[mysqldump]\nread_only=ON\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	lines := func(args ...string) []string {
		out := MatchingLines(append([]string{"--defaults-file=" + filepath.Join(dir, "my.cnf")}, args...), SetsReadOnly)
		for i := range out {
			out[i] = strings.TrimPrefix(out[i], dir+"/")
		}
		slices.Sort(out)
		return slices.Compact(out)
	}
	if got, want := lines(), []string{"conf.d/a.cnf:2", "conf.d/b.cnf:3"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if got := lines("--defaults-group-suffix=2"); !slices.Contains(got, "conf.d/a.cnf:4") {
		t.Errorf("with a suffix: %q", got)
	}
}
