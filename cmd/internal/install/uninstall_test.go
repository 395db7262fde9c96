package install

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestPurgeOfThePackage: keys and passwords go, wherever the state is; data never do, and
// nothing does before a purge, or where resilver has come back without the package.
func TestPurgeOfThePackage(t *testing.T) {
	const state = "/srv/it's $the state"
	keys := []string{"/etc/resilver/db2.key", "/etc/resilver/mysql.password", state + "/gossip.key", state + "/attach.secret", state + "/raft/removed.json"}
	for name, c := range map[string]struct {
		word, also string
		purged     bool
	}{
		"purge":                {"purge", "", true},
		"backups in state_dir": {"purge", state + "/backups/1/manifest.json", true},
		"remove":               {"remove", "", false},
		"upgrade":              {"upgrade", "", false},
		"rpm":                  {"0", "", false},
		"installed by a copy":  {"purge", "/usr/bin/resilver", false},
		"installed by make":    {"purge", "/usr/local/bin/resilver", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := Machine{Root: t.TempDir(), Run: func(context.Context, ...string) (string, error) { return "", nil }}
			live := t.TempDir() // which is looked at where it is
			data := []string{live + "/mysql.ibd", live + ".resilver/old/1/ibdata1", live + ".resilver/old/1.archive/binlog.1"}
			if c.also != "" {
				data = append(data, c.also)
			}
			err := errors.Join(os.WriteFile(live+"/mysql.ibd", nil, 0o600),
				m.write(file{"/etc/resilver/resilver.yaml", 0o644, `state_dir: "` + state + "\"\n"}),
				m.write(file{state + "/last.json", 0o600, `{"datadir":"` + live + `"}`}))
			for _, path := range append(data, keys...) {
				err = errors.Join(err, m.write(file{path, 0o600, "x"}))
			}
			if err != nil {
				t.Fatal(err)
			}
			r, err := Remove(t.Context(), RemoveOptions{Machine: m, Package: true})
			if err != nil {
				t.Fatal(err)
			}
			if err := r.Do(t.Context(), func(string) {}); err != nil {
				t.Fatal(err)
			}
			for _, k := range r.Kept {
				if k.Keys == (k.Path == live+".resilver") {
					t.Errorf("of keys it says %+v", k)
				}
			}
			script := exec.CommandContext(t.Context(), "sh", filepath.Join("..", "..", "..", "deploy", "packages", "removed.sh"), c.word) //nolint:gosec // of this repository
			script.Env = append(os.Environ(), "DPKG_ROOT="+m.Root)
			out, err := script.CombinedOutput()
			if err != nil || c.purged && (!strings.Contains(string(out), live+".resilver stays") || m.exists(state) != (c.also != "")) {
				t.Errorf("%v: %s", err, out)
			}
			for _, path := range keys {
				if m.exists(path) == c.purged {
					t.Errorf("%s is there: %t\n%s", path, c.purged, out)
				}
			}
			for _, path := range data {
				if !m.exists(path) {
					t.Errorf("%s is gone\n%s", path, out)
				}
			}
		})
	}
}
