package preflight

import (
	"context"
	"slices"
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

type making struct {
	mysqld.Server
	accounts *[]mysql.Object
}

func (m making) Objects(context.Context) ([]mysql.Object, error) { return *m.accounts, nil }

// TestLocalAnew: a plan may go by what was found a while ago, a rebuild not: what was
// made since would go unnamed.
func TestLocalAnew(t *testing.T) {
	accounts := []mysql.Object{{Kind: "account", Schema: "old", Name: "%"}}
	s := &Checker{Options: Options{Instance: mysqld.Instance{Server: making{accounts: &accounts}}, Peers: listed{}}}
	found := func() []string {
		g := factCollector{s: s, ctx: t.Context(), role: state.RoleVerdict{Primary: "db1"}}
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
	if anew := found(); !slices.Contains(anew, "account new@%") {
		t.Errorf("not named: %v", anew)
	}
}
