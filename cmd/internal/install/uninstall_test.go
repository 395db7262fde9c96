package install

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestPackagePurgeRemovesSecretsButNotData checks that keys and passwords are removed wherever state_dir is. Nothing is
// removed before a purge, or if resilver has been reinstalled without the package.
func TestPackagePurgeRemovesSecretsButNotData(t *testing.T) {
	const state = "/srv/it's $the state"
	keys := []string{"/etc/resilver/db2.key", "/etc/resilver/mysql.password", state + "/gossip.key", state + "/attach.secret", state + "/raft/node-id"}
	for name, c := range map[string]struct {
		word, also string
		purged     bool
	}{
		"purge":                      {"purge", "", true},
		"backups in state_dir":       {"purge", state + "/backups/1/manifest.json", true},
		"foreign files in state_dir": {"purge", state + "/export.json", true},
		"a CA key in /etc/resilver":  {"purge", "/etc/resilver/orders.ca/ca.key", true},
		"remove":                     {"remove", "", false},
		"upgrade":                    {"upgrade", "", false},
		"rpm":                        {"0", "", false},
		"installed by a copy":        {"purge", "/usr/bin/resilver", false},
		"installed by make":          {"purge", "/usr/local/bin/resilver", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := Machine{Root: t.TempDir(), Run: func(context.Context, ...string) (string, error) { return "", nil }}
			live := t.TempDir() // the datadir is inspected without Machine.Root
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
			r, err := PlanUninstall(t.Context(), RemoveOptions{Machine: m, Package: true})
			if err != nil {
				t.Fatal(err)
			}
			if err := r.Apply(t.Context(), func(string) {}); err != nil {
				t.Fatal(err)
			}
			for _, k := range r.Kept {
				if k.HasSecrets == (k.Path == live+".resilver") || c.also != "" && strings.HasPrefix(c.also, k.Path) {
					t.Errorf("it offers to remove %+v", k)
				}
			}
			script := exec.CommandContext(t.Context(), "sh", filepath.Join("..", "..", "..", "deploy", "packages", "removed.sh"), c.word) //nolint:gosec // of this repository
			script.Env = append(os.Environ(), "DPKG_ROOT="+m.Root)
			out, err := script.CombinedOutput()
			if err != nil || c.purged && (!strings.Contains(string(out), live+".resilver stays") || m.exists(state) != strings.HasPrefix(c.also, state)) {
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

// TestPurgeRemovesOnlyOwnFiles uses a state_dir that also holds the live datadir and backups, and a staging_dir that
// holds an operator's files.
func TestPurgeRemovesOnlyOwnFiles(t *testing.T) {
	m := Machine{Root: t.TempDir(), Run: func(context.Context, ...string) (string, error) { return "", nil }}
	top := t.TempDir()
	live := top + "/mysql" // the datadir is inspected without Machine.Root
	stay := []string{live + "/ibdata1", top + "/backups/1/manifest.json", top + "/raft/t.ibd", top + "/export.json", top + "/room/notes", "/etc/resilver/ca.key"}
	own := []string{top + "/room/old/1/ibdata1", top + "/room/template-9.7.4/ibdata1", top + "/gossip.key", top + "/.attach.secret17", "/etc/resilver/db2.key"}
	err := errors.Join(os.MkdirAll(live+"/mysql", 0o700), m.write(file{"/etc/resilver/point-dns", 0o755, "x"}),
		m.write(file{"/etc/resilver/resilver.yaml", 0o644, "cluster: {name: c, join: [\"db1:7373\"]}\nstate_dir: " + top + "\nrebuild: {staging_dir: " + top + "/room}\n"}),
		m.write(file{top + "/last.json", 0o600, `{"datadir":"` + live + `"}`}))
	for _, path := range slices.Concat(stay, own) {
		err = errors.Join(err, m.write(file{path, 0o600, "x"}))
	}
	if err != nil {
		t.Fatal(err)
	}
	r, err := PlanUninstall(t.Context(), RemoveOptions{Machine: m, Purge: true})
	if err == nil {
		err = r.Apply(t.Context(), func(string) {})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range slices.Concat(stay, own, []string{"/etc/resilver/point-dns"}) {
		if m.exists(path) == slices.Contains(own, path) {
			t.Errorf("%s is there: %t", path, m.exists(path))
		}
	}
}
