//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// errReadOnly is ER_OPTION_PREVENTS_STATEMENT, which a read-only server returns for a write.
var errReadOnly = &mysql.MySQLError{Number: 1290}

// proxiedCluster has automatic failover and managed semi-sync, and an application that writes through HAProxy.
type proxiedCluster struct {
	*incidentRun
	app *lab.Application
}

func startProxiedCluster(t *testing.T, engine, dir string) *proxiedCluster {
	t.Helper()
	r := incident{managed: state.SemiSyncAuto, clients: 1}.start(t, engine)
	r.clients.Stop() // they connect directly

	address, stop, err := r.StartBalancerWithConfig(r.ctx, shippedHAProxyConfig(t, dir))
	must(t, err)
	t.Cleanup(stop)
	app, err := r.StartApplication(r.ctx, address)
	must(t, err)
	t.Cleanup(app.Stop)

	c := &proxiedCluster{incidentRun: r, app: app}
	c.awaitRecovery(time.Now())
	return c
}

func (c *proxiedCluster) awaitRecovery(since time.Time) lab.Impact {
	c.t.Helper()
	impact, err := c.app.AwaitRecovery(c.ctx, since, time.Minute)
	must(c.t, err)
	return impact
}

// awaitPromotion returns the node that has replaced the primary.
func (c *proxiedCluster) awaitPromotion(former *lab.Node) (promoted *lab.Node) {
	c.t.Helper()
	must(c.t, lab.WaitFor(c.ctx, time.Minute, "a new primary", func(ctx context.Context) (bool, string) {
		for _, n := range c.Nodes {
			if n != former && isWritable(ctx, n) {
				promoted = n
			}
		}
		return promoted != nil, "no other node is writable"
	}))
	return promoted
}

// checkAcknowledged stops the application, and looks for all its acknowledged rows on the primary.
func (c *proxiedCluster) checkAcknowledged(primary *lab.Node) {
	c.t.Helper()
	c.app.Stop()
	missing, err := primary.MissingRows(c.ctx, c.app.Commits())
	must(c.t, err)
	if len(missing) > 0 {
		c.t.Errorf("%s lacks %d acknowledged rows, the first is %+v", primary.Name, len(missing), missing[0])
	}
}

// TestHAProxyImpact measures what switchovers and a failover cost an application. Run it with -v for the figures.
func TestHAProxyImpact(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		for _, dir := range haproxyFiles {
			t.Run(dir, func(t *testing.T) { measureHAProxyImpact(t, engine, dir) })
		}
	})
}

func measureHAProxyImpact(t *testing.T, engine, dir string) {
	c := startProxiedCluster(t, engine, dir)
	primary := c.db1

	var switchovers lab.Impacts
	for i := 1; i <= 10; i++ {
		primary = c.Nodes[i%len(c.Nodes)]
		began := time.Now()
		c.command(primary, "switch", primary.Name)
		impact := c.awaitRecovery(began)
		checkSwitchoverImpact(t, fmt.Sprint("switchover ", i), impact)
		switchovers = append(switchovers, impact)

		c.awaitLease(primary)
		c.awaitProtected()
	}
	t.Logf("switchover, %s", switchovers)

	c.pause(3 * time.Second) // the lease takes up the semi-sync settings
	began := time.Now()
	must(t, primary.KillAll())
	primary = c.awaitPromotion(primary)
	t.Logf("killed primary, %s", lab.Impacts{c.awaitRecovery(began)})
	c.checkAcknowledged(primary)
}

// checkSwitchoverImpact requires that each connection was ended at most once, and never saw a read-only server.
func checkSwitchoverImpact(t *testing.T, name string, impact lab.Impact) {
	t.Helper()
	failed := map[uint64]int{}
	for _, failure := range impact.Failures {
		if errors.Is(failure.Err, errReadOnly) {
			t.Errorf("%s: connection %d: %v", name, failure.Session, failure.Err)
		}
		if failure.Connecting {
			continue
		}
		failed[failure.Session]++
		if failed[failure.Session] == 2 {
			t.Errorf("%s: a second transaction of connection %d failed: %v", name, failure.Session, failure.Err)
		}
	}
}

// TestHAProxyFrozenPrimary checks that no session is on the former primary once its lease has expired.
func TestHAProxyFrozenPrimary(t *testing.T) {
	t.Parallel()
	faults := map[string]func(*proxiedCluster){
		"host": func(c *proxiedCluster) {
			c.freeze(c.db1, lab.Sidecar, lab.Supervisor, lab.Mysqld) // the supervisor runs the fence process
		},
		"partitioned-sidecar": func(c *proxiedCluster) {
			must(c.t, c.Isolate(c.ctx, c.db1))
			c.freeze(c.db1, lab.Sidecar)
		},
	}
	for name, fault := range faults {
		for _, dir := range haproxyFiles {
			t.Run(name+"/"+dir, func(t *testing.T) {
				t.Parallel()
				c := startProxiedCluster(t, lab.MariaDB, dir)
				began := time.Now()
				fault(c)
				primary := c.awaitPromotion(c.db1)
				promoted := time.Now()

				// A session that reached db1 would show as a transaction that times out or gets error 1290.
				impact := c.awaitRecovery(began)
				for _, failure := range impact.Failures {
					leaseExpired := failure.At.Sub(began) > primaryLease
					newPrimaryKnown := failure.At.Sub(promoted) > time.Second
					if newPrimaryKnown || leaseExpired && !failure.Connecting {
						t.Errorf("connection %d failed %s after the fault: %v", failure.Session, failure.At.Sub(began), failure.Err)
						break
					}
				}
				t.Logf("promoted after %.1f s; %s", promoted.Sub(began).Seconds(), lab.Impacts{impact})
				c.checkAcknowledged(primary)
			})
		}
	}
}

// freeze stops programs of a node until the test ends.
func (c *proxiedCluster) freeze(n *lab.Node, programs ...lab.Program) {
	c.t.Helper()
	for _, program := range programs {
		must(c.t, n.Signal(program, syscall.SIGSTOP))
		c.t.Cleanup(func() { _ = n.Signal(program, syscall.SIGCONT) }) // a fence may have killed it
	}
}
