package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/internal/install"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// daemonWithPeers is the sidecar of db2, which can reach only the nodes named in reachable.
type daemonWithPeers struct {
	*fakeDaemon
	reachable string
}

func (h daemonWithPeers) Status(context.Context) (admin.Status, error) {
	s := statusAtStep("", 0)
	for i, n := range s.Nodes {
		if n.Name != s.Node && !strings.Contains(h.reachable, n.Name) {
			s.Nodes[i].Conditions = []state.Condition{{ID: state.SidecarUnreachable}}
		}
	}
	return s, nil
}

// TestUninstallNamesRemainingSidecars also checks that the last node names none.
func TestUninstallNamesRemainingSidecars(t *testing.T) {
	for _, c := range []struct{ role, heard, want string }{
		{"replica", "db1 db3", "on db1, db3. To keep using it, run on a remaining node: `resilver node remove db2`"},
		{"primary", "db3", "on db3, but cannot heal anything"},
		{"replica", "", ""},
		{"primary", "", ""},
	} {
		root := t.TempDir()
		for _, dir := range []string{"/run/resilver", "/var/lib/resilver"} {
			if err := os.MkdirAll(root+dir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.Symlink(serve(t, daemonWithPeers{&fakeDaemon{}, c.heard}), filepath.Join(root, "run/resilver/resilver.sock")); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(root, "var/lib/resilver/last.json"), []byte(`{"role":"`+c.role+`"}`), 0o600); err != nil {
			t.Fatal(err)
		}
		r, err := install.PlanUninstall(t.Context(), install.RemoveOptions{Machine: install.Machine{Root: root, Run: func(context.Context, ...string) (string, error) { return "", nil }}})
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		(&app{Program: Program{Stdout: &out}}).printUninstallNextSteps(r)
		if _, said, _ := strings.Cut(out.String(), "resilver still runs "); !strings.HasPrefix(said, c.want) || (said == "") != (c.want == "") {
			t.Errorf("a %s that hears %q: %s", c.role, c.heard, &out)
		}
	}
}

// daemonWithSemiSync is the sidecar of a node other than the primary, in a cluster with managed semi-sync.
type daemonWithSemiSync struct{ *fakeDaemon }

func (daemonWithSemiSync) Status(context.Context) (admin.Status, error) {
	s := statusAtStep("", 0)
	s.Writes = &state.Writes{Node: "db1"}
	s.SemiSync = &admin.SemiSync{State: admin.SemiSyncProtected}
	return s, nil
}

func TestUninstallMentionsMysqldOnlyOnDataNodes(t *testing.T) {
	const cluster = "cluster: {name: orders, join: [\"db1:7373\"]}\n"
	for configuration, hasServer := range map[string]bool{cluster: true, cluster + "node: {arbiter: true}\n": false} {
		root := t.TempDir()
		err := errors.Join(
			os.MkdirAll(root+"/run/resilver", 0o700),
			os.MkdirAll(root+"/etc/resilver", 0o700),
			os.Symlink(serve(t, daemonWithSemiSync{&fakeDaemon{}}), root+"/run/resilver/resilver.sock"),
			os.WriteFile(root+"/etc/resilver/resilver.yaml", []byte(configuration), 0o600))
		if err != nil {
			t.Fatal(err)
		}

		machine := install.Machine{Root: root, Run: func(context.Context, ...string) (string, error) { return "", nil }}
		removal, err := install.PlanUninstall(t.Context(), install.RemoveOptions{Machine: machine})
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		(&app{Program: Program{Stdout: &out}}).printUninstallNextSteps(removal)
		if strings.Contains(out.String(), "mysqld") != hasServer {
			t.Errorf("with %q: %s", configuration, &out)
		}
	}
}
