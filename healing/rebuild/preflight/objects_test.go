package preflight

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

type objectServer struct {
	mysqld.Server
	accounts *[]mysql.Object
}

func (m objectServer) Objects(context.Context) ([]mysql.Object, error) { return *m.accounts, nil }

// TestRebuildListsLocalObjectsAgain checks that only a plan uses the cached list. A rebuild would fail to report the
// objects created since.
func TestRebuildListsLocalObjectsAgain(t *testing.T) {
	accounts := []mysql.Object{{Kind: "account", Schema: "old", Name: "%"}}
	s := &Checker{Options: Options{Instance: mysqld.Instance{Server: objectServer{accounts: &accounts}}, Peers: objectPeers{}}}
	found := func() []string {
		g := factCollector{checker: s, ctx: t.Context(), role: state.RoleVerdict{Primary: "db1"}}
		objects, err := g.localObjects()
		if err != nil {
			t.Fatal(err)
		}
		return objects
	}
	first := found()
	accounts = append(accounts, mysql.Object{Kind: "account", Schema: "new", Name: "%"})
	if again := found(); !slices.Equal(first, again) {
		t.Errorf("asked again at once: %v, then %v", first, again)
	}
	s.ResetLocalObjectsCache()
	if objects := found(); !slices.Contains(objects, "account new@%") {
		t.Errorf("not named: %v", objects)
	}
}

func TestMaintenanceAccountIsLocalOnlyIfARebuildLosesIt(t *testing.T) {
	accounts := []mysql.Object{{Kind: "account", Schema: "debian-sys-maint", Name: "localhost"}, {Kind: "account", Schema: "debian-sys-maint", Name: "%"}}
	s := &Checker{Options: Options{Instance: mysqld.Instance{Server: objectServer{accounts: &accounts}}, Peers: objectPeers{}}}
	s.DebianConfig = filepath.Join(t.TempDir(), "debian.cnf")

	for password, want := range map[string][]string{
		"":    {"account debian-sys-maint@localhost", "account debian-sys-maint@%"},
		"abc": {"account debian-sys-maint@%"},
	} {
		if err := os.WriteFile(s.DebianConfig, []byte("[client]\nuser = debian-sys-maint\npassword = "+password), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := s.listLocalObjects(t.Context(), []string{"db1"}); err != nil || !slices.Equal(got, want) {
			t.Errorf("with password %q: %q, %v; want %q", password, got, err, want)
		}
	}
}
