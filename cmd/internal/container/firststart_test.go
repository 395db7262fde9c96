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
		phase          boot.Phase
		last           *mysqld.LastSeen
		in             []string
		entrypoint     string
		want           boot.Phase
		startsWritable bool
		fails          bool
	}{
		"a restart of the primary":                      {"", &primary, []string{"mysql/"}, "none", "", false, false},
		"the first primary, once it was seen writable":  {boot.PhaseBootstrapped, &primary, []string{"mysql/"}, "none", boot.PhaseBootstrapped, false, false},
		"a restart of a replica":                        {"", &replica, []string{"mysql/"}, "none", "", false, false},
		"data from before there was a cluster":          {"", nil, []string{"mysql/"}, "none", boot.PhaseExistingData, false, false},
		"existing data, killed while waiting":           {boot.PhaseExistingData, nil, []string{"mysql/"}, "none", boot.PhaseExistingData, false, false},
		"existing data, removed while waiting":          {boot.PhaseExistingData, nil, []string{"lost+found/"}, "none", boot.PhaseWaiting, false, false},
		"existing data, adopted by the cluster":         {boot.PhaseAdopting, nil, []string{"mysql/"}, "none", boot.PhaseAdopting, true, false},
		"a former replica's data":                       {"", nil, []string{"mysql/", "db2-relay-bin.index"}, "none", "", false, false},
		"data that were put there meanwhile":            {boot.PhaseWaiting, nil, []string{"mysql/"}, "none", boot.PhaseExistingData, false, false},
		"initialized, but not yet recorded":             {boot.PhaseBootstrapping, nil, []string{"mysql/"}, "none", boot.PhaseBootstrapped, true, false},
		"an entrypoint was killed":                      {boot.PhaseBootstrapping, nil, []string{"mysql/"}, "/entrypoint.sh", boot.PhaseBootstrapping, false, true},
		"an entrypoint was killed earlier":              {boot.PhaseBootstrapping, nil, []string{"ibdata1"}, "/entrypoint.sh", boot.PhaseBootstrapping, false, true},
		"an empty server waits for its clone":           {boot.PhaseJoining, nil, []string{"mysql/"}, "none", boot.PhaseJoining, false, false},
		"an emptied former primary waits for its clone": {boot.PhaseJoining, &primary, []string{"mysql/"}, "none", boot.PhaseJoining, false, false},
		"foreign files":                                 {"", nil, []string{"backup.tar"}, "none", "", false, true},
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
		if got, err := boot.LoadFirstStartPhase(n.cfg.StateDir); got != c.want || err != nil {
			t.Errorf("%s: phase %q, %v; want %q", name, got, err, c.want)
		}
		if phase, err := n.refreshPhase(); strings.Contains(optionFileText(phase, flavorMySQL), "read_only") == c.startsWritable || err != nil {
			t.Errorf("%s: starts writable: %t, %v", name, !c.startsWritable, err)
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
