//go:build proof

package containers

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"resilver/cmd/resilver-lab/e2e/downtime"
	"resilver/watchdog/admin"
)

func TestMaintenanceMariaDB(t *testing.T) { maintain(t, "mariadb") }

func TestMaintenanceMySQL(t *testing.T) { maintain(t, "mysql") }

// maintenance is a cluster of three servers under writes.
type maintenance struct {
	*cluster
	addresses sync.Map // by node; a container may get another one at each start
	status    admin.Status
}

func maintain(t *testing.T, engine string) {
	m := &maintenance{cluster: newCluster(t, engine, madeSecret, "compose.yaml", "db1", "db2", "db3")}
	m.environ = append(m.environ, "RESILVER_POLICY_SWITCHOVER_ON_SHUTDOWN=true") // as `make image` has it
	m.write("compose.override.yaml", "services:\n  db1: &options {volumes: ['./options:/etc/mysql/conf.d:ro']}\n  db2: *options\n  db3: *options\n")
	m.write("options/own.cnf", "[mysqld]\n")
	m.compose("up", "--detach")
	m.settle()

	clients := downtime.Start(t, m.nodes, m.address, func(statements string) { m.sql(m.primary(), statements) })
	clients.Calibrate(func() { m.run("switch") }, m.settle)

	for _, verb := range []string{"stop", "restart"} {
		old := m.primary()
		clients.ExpectShortDowntime("docker "+verb, func() { m.docker(verb, m.container(old)) })
		m.docker("start", m.container(old))
		if m.settle(); m.primary() == old {
			t.Errorf("docker %s: %s is still the primary", verb, old)
		}
	}

	m.write("options/own.cnf", "[mysqld]\nmax_connections=321\n")
	clients.ExpectShortDowntime("resilver restart --all", func() { t.Log(m.run("restart", "--all")) })
	for _, node := range m.nodes {
		if got := m.sql(node, "SELECT @@max_connections"); got != "321" {
			t.Errorf("max_connections is %s on %s", got, node)
		}
	}
	if m.settle(); len(m.status.RecentFailovers) > 0 {
		t.Errorf("a planned stop has caused a failover: %+v", m.status.RecentFailovers)
	}

	for range 2 {
		m.compose("stop")
		for _, node := range m.nodes {
			if code := m.docker("inspect", "--format", "{{.State.ExitCode}}", m.container(node)); code != "0" {
				t.Fatalf("%s has stopped with exit code %s", node, code) // another start would bury the cause in the log
			}
		}
		m.compose("start", "db1", "db2", "db3")
		m.settle()
		clients.AwaitWrites()
	}
	clients.CheckNoLoss()
}

func (m *maintenance) primary() string { return m.status.Writes.Node }

func (m *maintenance) address(node string) string {
	address, _ := m.addresses.Load(node)
	return fmt.Sprint(address)
}

// run runs a resilver command on db1.
func (m *maintenance) run(args ...string) string {
	m.t.Helper()
	return m.docker(append([]string{"exec", m.container("db1"), "resilver"}, args...)...)
}

// settle waits until every node reports a healthy cluster that could fail over without loss.
func (m *maintenance) settle() {
	m.t.Helper()
	for _, node := range m.nodes {
		address := m.docker("inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", m.container(node))
		m.addresses.Store(node, address)
	}

	m.eventually("the cluster is healthy", func() error {
		for _, node := range m.nodes {
			out, _ := m.resilver(node, "status", "-o", "json") // the exit code repeats the verdict
			m.status = admin.Status{}
			if err := json.NewDecoder(strings.NewReader(out)).Decode(&m.status); err != nil {
				return fmt.Errorf("%s: %w: %s", node, err, out)
			}
			protected := m.status.Failover != nil && m.status.Failover.Ready && m.status.Failover.Lossless
			if !protected || m.status.Verdict.State != admin.ClusterHealthy {
				return fmt.Errorf("%s: %+v", node, m.status.Verdict)
			}
		}
		return nil
	})
}
