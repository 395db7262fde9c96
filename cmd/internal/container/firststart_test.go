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

// TestInterruptedFirstStartResumesOrFails checks that a container that was killed at any point of its first start
// either resumes or reports that it cannot. It must never mistake where its data came from.
func TestInterruptedFirstStartResumesOrFails(t *testing.T) {
	primary := mysqld.LastSeen{Datadir: "/var/lib/mysql", Role: state.RolePrimary, Observation: state.Observation{Reachable: true}}
	replica := primary
	replica.Role, replica.Observation.ReadOnly = state.RoleReplica, true
	for name, c := range map[string]struct {
		phase      boot.Phase
		last       *mysqld.LastSeen
		in         []string
		entrypoint string
		want       boot.Phase
		opens      bool
		fails      bool
	}{
		"a restart of the primary":                     {"", &primary, []string{"mysql/"}, "none", "", false, false},
		"the first primary, once it was seen open":     {boot.PhaseBootstrapped, &primary, []string{"mysql/"}, "none", boot.PhaseBootstrapped, false, false},
		"a restart of a replica":                       {"", &replica, []string{"mysql/"}, "none", "", false, false},
		"data from before there was a cluster":         {"", nil, []string{"mysql/"}, "none", boot.PhaseExistingData, false, false},
		"the same, killed while it waits":              {boot.PhaseExistingData, nil, []string{"mysql/"}, "none", boot.PhaseExistingData, false, false},
		"the same, emptied while it waits":             {boot.PhaseExistingData, nil, []string{"lost+found/"}, "none", boot.PhaseWaiting, false, false},
		"the same, once it is the cluster's":           {boot.PhaseAdopting, nil, []string{"mysql/"}, "none", boot.PhaseAdopting, true, false},
		"a replica from before":                        {"", nil, []string{"mysql/", "db2-relay-bin.index"}, "none", "", false, false},
		"data that were put there meanwhile":           {boot.PhaseWaiting, nil, []string{"mysql/"}, "none", boot.PhaseExistingData, false, false},
		"the first data are made, and not noted":       {boot.PhaseBootstrapping, nil, []string{"mysql/"}, "none", boot.PhaseBootstrapped, true, false},
		"an entrypoint was killed":                     {boot.PhaseBootstrapping, nil, []string{"mysql/"}, "/entrypoint.sh", boot.PhaseBootstrapping, false, true},
		"it was killed sooner":                         {boot.PhaseBootstrapping, nil, []string{"ibdata1"}, "/entrypoint.sh", boot.PhaseBootstrapping, false, true},
		"an empty server waits for its copy":           {boot.PhaseJoining, nil, []string{"mysql/"}, "none", boot.PhaseJoining, false, false},
		"the same, where the primary's data were lost": {boot.PhaseJoining, &primary, []string{"mysql/"}, "none", boot.PhaseJoining, false, false},
		"files of others":                              {"", nil, []string{"backup.tar"}, "none", "", false, true},
	} {
		dir := t.TempDir()
		n := &node{cfg: config.Default(), server: &server{datadir: filepath.Join(dir, "data")}, environ: func(string) string { return c.entrypoint }}
		n.cfg.StateDir = filepath.Join(dir, "state")
		if err := os.MkdirAll(n.cfg.StateDir, 0o700); err != nil {
			t.Fatal(err)
		}
		createFiles(t, n.server.datadir, c.in...)
		if c.last != nil {
			if err := c.last.Save(n.cfg.StateDir); err != nil {
				t.Fatal(err)
			}
		}
		if err := boot.SaveFirstStart(n.cfg.StateDir, c.phase); err != nil {
			t.Fatal(err)
		}
		if err := n.recordStartPhase(); (err != nil) != c.fails {
			t.Errorf("%s: %v", name, err)
		}
		if got, err := boot.FirstStart(n.cfg.StateDir); got != c.want || err != nil {
			t.Errorf("%s: phase %q, %v; want %q", name, got, err, c.want)
		}
		if phase, err := n.advancePhase(); strings.Contains(optionFileText(phase, flavorMySQL), "read_only") == c.opens || err != nil {
			t.Errorf("%s: starts open to writers: %t, %v", name, !c.opens, err)
		}
	}
}

// TestProvisioningWaitsForMysqldAndLease matters because the normal waits of a new cluster must not be logged as
// refusals.
func TestProvisioningWaitsForMysqldAndLease(t *testing.T) {
	for _, c := range []struct {
		own   state.Health
		lease *model.LeaseInfo
		want  bool
	}{{state.HealthUnreachable, nil, false}, {state.HealthUnknown, &model.LeaseInfo{}, false}, {state.HealthUnknown, nil, true}} {
		nodes := []admin.NodeStatus{{Name: "db1", Health: state.HealthHealthy}, {Name: "db2", Health: c.own}}
		if got := canRequestProvisioning(admin.Status{Node: "db2", Lease: c.lease, Nodes: nodes}); got != c.want {
			t.Errorf("%s, with the lease %v: %t", c.own, c.lease, got)
		}
	}
}
