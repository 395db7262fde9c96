package container

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestFirstStartGoesOn: a container that was killed at any moment of its first start either
// goes on with it or says that it cannot. Data are never taken for those of a server that they
// are not of.
func TestFirstStartGoesOn(t *testing.T) {
	primary := mysqld.Last{Datadir: "/var/lib/mysql", Role: state.RolePrimary, Observation: state.Observation{Reachable: true}}
	replica := primary
	replica.Role, replica.Observation.ReadOnly = state.RoleReplica, true
	for name, c := range map[string]struct {
		phase      boot.Phase
		last       *mysqld.Last
		in         []string
		entrypoint string
		want       boot.Phase
		opens      bool
		fails      bool
	}{
		"a restart of the primary":                     {"", &primary, []string{"mysql/"}, "none", "", false, false},
		"the first primary, once it was seen open":     {boot.PhaseLeads, &primary, []string{"mysql/"}, "none", boot.PhaseLeads, false, false},
		"a restart of a replica":                       {"", &replica, []string{"mysql/"}, "none", "", false, false},
		"data from before there was a cluster":         {"", nil, []string{"mysql/"}, "none", boot.PhaseOffers, false, false},
		"the same, killed while it waits":              {boot.PhaseOffers, nil, []string{"mysql/"}, "none", boot.PhaseOffers, false, false},
		"the same, emptied while it waits":             {boot.PhaseOffers, nil, []string{"lost+found/"}, "none", boot.PhaseWaits, false, false},
		"the same, once it is the cluster's":           {boot.PhaseAdopts, nil, []string{"mysql/"}, "none", boot.PhaseAdopts, true, false},
		"a replica from before":                        {"", nil, []string{"mysql/", "db2-relay-bin.index"}, "none", "", false, false},
		"data that were put there meanwhile":           {boot.PhaseWaits, nil, []string{"mysql/"}, "none", boot.PhaseOffers, false, false},
		"the first data are made, and not noted":       {boot.PhaseFounds, nil, []string{"mysql/"}, "none", boot.PhaseLeads, true, false},
		"an entrypoint was killed":                     {boot.PhaseFounds, nil, []string{"mysql/"}, "/entrypoint.sh", boot.PhaseFounds, false, true},
		"it was killed sooner":                         {boot.PhaseFounds, nil, []string{"ibdata1"}, "/entrypoint.sh", boot.PhaseFounds, false, true},
		"an empty server waits for its copy":           {boot.PhaseJoins, nil, []string{"mysql/"}, "none", boot.PhaseJoins, false, false},
		"the same, where the primary's data were lost": {boot.PhaseJoins, &primary, []string{"mysql/"}, "none", boot.PhaseJoins, false, false},
		"files of others":                              {"", nil, []string{"backup.tar"}, "none", "", false, true},
	} {
		dir := t.TempDir()
		n := &node{cfg: config.Default(), server: &server{datadir: filepath.Join(dir, "data")}, environ: func(string) string { return c.entrypoint }}
		n.cfg.StateDir = filepath.Join(dir, "state")
		if err := os.MkdirAll(n.cfg.StateDir, 0o700); err != nil {
			t.Fatal(err)
		}
		put(t, n.server.datadir, c.in...)
		if c.last != nil {
			if err := c.last.Save(n.cfg.StateDir); err != nil {
				t.Fatal(err)
			}
		}
		if err := boot.NoteFirstStart(n.cfg.StateDir, c.phase); err != nil {
			t.Fatal(err)
		}
		if err := n.firstPhase(); (err != nil) != c.fails {
			t.Errorf("%s: %v", name, err)
		}
		if got, err := boot.FirstStart(n.cfg.StateDir); got != c.want || err != nil {
			t.Errorf("%s: phase %q, %v; want %q", name, got, err, c.want)
		}
		if phase, err := n.phase(); strings.Contains(optionsAt(phase, flavorMySQL), "read_only") == c.opens || err != nil {
			t.Errorf("%s: starts open to writers: %t, %v", name, !c.opens, err)
		}
	}
}

// TestFirstCopyWaitsItsTurn: what every new cluster goes through is not logged as refused.
func TestFirstCopyWaitsItsTurn(t *testing.T) {
	for _, c := range []struct {
		own   state.Health
		lease *model.Holding
		want  bool
	}{{state.HealthUnreachable, nil, false}, {state.HealthUnknown, &model.Holding{}, false}, {state.HealthUnknown, nil, true}} {
		nodes := []admin.NodeStatus{{Name: "db1", Health: state.HealthHealthy}, {Name: "db2", Health: c.own}}
		if got := mayAsk(admin.Status{Node: "db2", Lease: c.lease, Nodes: nodes}); got != c.want {
			t.Errorf("%s, with the lease %v: %t", c.own, c.lease, got)
		}
	}
}
