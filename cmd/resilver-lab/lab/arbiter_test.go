package lab

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
)

// unstartedLab returns two servers and an arbiter, none of which is started.
func unstartedLab(t *testing.T, set map[string]string) *Cluster {
	t.Helper()
	mariadb, err := engineNamed(MariaDB)
	if err != nil {
		t.Fatal(err)
	}

	c := &Cluster{Dir: t.TempDir(), engine: mariadb, setup: storedSetup{Engine: MariaDB, Subnet: 1, Nodes: 2, Arbiter: true, Set: set}}
	if err := c.addNodes(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

func TestArbiterIsAMemberButNotAServer(t *testing.T) {
	c := unstartedLab(t, nil)
	if len(c.Nodes) != 2 || len(c.Members()) != 3 {
		t.Fatalf("%d servers and %d members, want 2 and 3", len(c.Nodes), len(c.Members()))
	}
	arbiter, err := c.NodeNamed("arbiter")
	if err != nil {
		t.Fatal(err)
	}

	ctx := t.Context()
	for operation, err := range map[string]error{
		"SQL":          arbiter.ExecSQL(ctx, "DO 1"),
		"StartServer":  arbiter.StartServer(ctx),
		"Break":        c.InjectFault(ctx, arbiter, "row-missing"),
		"Resume":       c.RepairReplica(ctx, arbiter),
		"BlockSQLPort": c.BlockSQLPort(ctx, arbiter),
	} {
		if !errors.Is(err, errNoServer) {
			t.Errorf("%s: %v, want %v", operation, err, errNoServer)
		}
	}
	if err := arbiter.Kill(ctx, Mysqld); err == nil || !strings.Contains(err.Error(), "has no mysqld") {
		t.Errorf("Kill: %v", err)
	}
}

func TestArbiterConfigurationHasNoPassword(t *testing.T) {
	c := unstartedLab(t, map[string]string{"mysql.replication.password_file": "repl.password", "policy.failover": "auto"})
	if err := c.Arbiter.createFiles(t.Context(), ""); err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile(c.Arbiter.Config)
	if err != nil {
		t.Fatal(err)
	}
	config := string(text)
	if strings.Contains(config, "password_file") || !strings.Contains(config, "arbiter: true") || !strings.Contains(config, "failover: auto") {
		t.Errorf("the arbiter's configuration is:\n%s", config)
	}
}

func TestArbiterNeedsSidecars(t *testing.T) {
	o := Options{Nodes: 2, Arbiter: true, Dir: "/tmp/lab", Out: io.Discard}
	if err := o.normalise(); err == nil || !strings.Contains(err.Error(), "--bare") {
		t.Errorf("an arbiter in a bare lab: %v", err)
	}
}
