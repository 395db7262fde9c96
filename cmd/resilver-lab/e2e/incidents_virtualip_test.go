//go:build proof

package e2e

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// virtualIPIncidents follow an application that knows only the virtual IP. Throughout each, no two nodes may have it.
func virtualIPIncidents() []incident {
	failover := outcome{newPrimary: true, downtime: failoverDowntime}
	// A commit that a replica had acknowledged before the freeze gets its OK after the thaw, which looks like a second
	// writer. The event checks for a real one instead.
	frozen := outcome{newPrimary: true, downtime: failoverDowntime, twoWriters: true}
	undisturbed := outcome{downtime: noStall}
	mariadb, mysql := []string{lab.MariaDB}, []string{lab.MySQL}

	return []incident{
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).switchovers, incident{name: "virtual-ip-switchover", want: outcome{newPrimary: true, downtime: noStall}}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).primaryDies, incident{name: "virtual-ip-primary-dies", want: failover}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).partition, incident{name: "virtual-ip-partition", want: failover}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).freeze, incident{name: "virtual-ip-frozen", want: frozen}),
		withVirtualIP(lab.VirtualIPv6, (*virtualIPRun).switchovers, incident{name: "virtual-ip-ipv6-switchover", engines: mariadb, want: outcome{newPrimary: true, downtime: noStall}}),
		withVirtualIP(lab.VirtualIPv6, (*virtualIPRun).freeze, incident{name: "virtual-ip-ipv6-frozen", engines: mysql, want: frozen}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).freeze, incident{
			name: "virtual-ip-frozen-shortest-lease", engines: mariadb, want: frozen, policy: map[string]string{"policy.failover_after": "5s"},
		}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).partitionWithoutSidecar, incident{name: "virtual-ip-partition-without-sidecar", engines: mariadb, want: failover}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).sidecarRestartAndRemoval, incident{name: "virtual-ip-sidecar-restart", engines: mysql, want: undisturbed}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).withoutFailover, incident{
			name: "virtual-ip-without-failover", async: true, engines: mariadb, want: outcome{downtime: time.Minute},
			policy: map[string]string{"policy.failover": "never", "policy.switchover_on_shutdown": "false"},
		}),
		withVirtualIP(lab.VirtualIPv4, (*virtualIPRun).withoutQuorum, incident{name: "virtual-ip-without-quorum", engines: mariadb, want: outcome{downtime: time.Minute}}),
	}
}

// virtualIPRun is an incident in a cluster with node.virtual_ip.
type virtualIPRun struct {
	*incidentRun
	address string
	app     *lab.Application
}

// withVirtualIP completes an incident.
func withVirtualIP(address string, event func(*virtualIPRun), c incident) incident {
	c.clients = 4
	c.mysqld = []string{"bind_address=*"}
	if c.policy == nil {
		c.policy = map[string]string{}
	}
	c.policy["node.virtual_ip"] = strconv.Quote(address)

	c.event = func(incident *incidentRun) {
		r := &virtualIPRun{incidentRun: incident, address: address}
		r.watchForTwoHolders()
		r.awaitHolders(r.db1)

		var err error
		r.app, err = r.StartApplication(r.ctx, net.JoinHostPort(address, strconv.Itoa(r.db1.Port)))
		must(r.t, err)
		defer r.app.Stop()
		r.recovery(time.Now())

		event(r)

		r.app.Stop()
		primary := r.awaitCommits(c.want.newPrimary)
		r.awaitHolders(primary)
		missing, err := primary.MissingRows(r.ctx, r.app.Commits())
		must(r.t, err)
		if len(missing) > 0 {
			r.t.Errorf("%s lacks %d rows that were acknowledged at the virtual IP", primary.Name, len(missing))
		}
	}
	return c
}

func (r *virtualIPRun) holders() (nodes []*lab.Node, err error) {
	for _, n := range r.Nodes {
		has, err := n.HasAddress(r.address)
		if err != nil {
			return nil, err
		}
		if has {
			nodes = append(nodes, n)
		}
	}
	return nodes, nil
}

// watchForTwoHolders samples the hosts' addresses until the test ends, which includes the recovery of the cluster.
func (r *virtualIPRun) watchForTwoHolders() {
	var watcher sync.WaitGroup
	r.t.Cleanup(watcher.Wait)
	watcher.Go(func() {
		for lab.Sleep(r.ctx, 10*time.Millisecond) == nil {
			holders, err := r.holders()
			if err == nil && len(holders) > 1 {
				// The hosts are read in turn. If the first still has the address, both had it at once.
				var still bool
				if still, err = holders[0].HasAddress(r.address); still {
					err = fmt.Errorf("%s and %s both have the virtual IP", holders[0].Name, holders[1].Name)
				}
			}
			if err != nil {
				r.t.Error(err)
				return
			}
		}
	})
}

func (r *virtualIPRun) awaitHolders(want ...*lab.Node) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, 20*time.Second, "the virtual IP to move", func(context.Context) (bool, string) {
		holders, err := r.holders()
		return err == nil && slices.Equal(holders, want), fmt.Sprintf("%d nodes have it; %v", len(holders), err)
	}))
}

func (r *virtualIPRun) recovery(since time.Time) lab.Impact {
	r.t.Helper()
	impact, err := r.app.AwaitRecovery(r.ctx, since, time.Minute)
	must(r.t, err)
	return impact
}

// report logs the impact in a line that `make incidents` shows.
func (r *virtualIPRun) report(impacts ...lab.Impact) {
	r.t.Helper()
	r.t.Logf("%s: at the virtual IP, %s", r.t.Name(), lab.Impacts(impacts))
}

// failsOver checks that the application follows a failover that inject causes.
func (r *virtualIPRun) failsOver(inject func()) {
	r.t.Helper()
	began := time.Now()
	inject()
	r.awaitHolders(r.awaitCommits(true))

	impact := r.recovery(began)
	r.report(impact)
	if impact.LongestPause > failoverDowntime {
		r.t.Errorf("a connection was without a commit for %s", impact.LongestPause)
	}
}

func (r *virtualIPRun) switchovers() {
	// No connection may wait for its socket timeout, which is 5 s.
	const longestPause = 4 * time.Second

	var impacts []lab.Impact
	for i := range 10 {
		next := r.Nodes[(i+1)%len(r.Nodes)]
		began := time.Now()
		r.command(next, "switch", next.Name)
		r.awaitHolders(next)

		impact := r.recovery(began)
		impacts = append(impacts, impact)
		if impact.LongestPause > longestPause {
			r.t.Errorf("switchover %d: a connection was without a commit for %s: %+v", i, impact.LongestPause, impact.Failures)
		}
		r.awaitProtected()
	}
	r.report(impacts...)
}

// primaryDies leaves the host's kernel running, so the address must expire.
func (r *virtualIPRun) primaryDies() {
	r.failsOver(func() { must(r.t, r.db1.KillAll()) })
}

// partition leaves the clients connected to both sides. It also checks the calls of node.on_role.
func (r *virtualIPRun) partition() {
	calls := r.recordHookCalls(r.db1)
	r.failsOver(func() { must(r.t, r.Isolate(r.ctx, r.db1)) })
	calls("primary start db1", "replica fenced")

	successor := r.awaitCommits(true)
	must(r.t, r.RestoreNetwork(r.ctx))
	calls("primary start db1", "replica fenced", "replica failover "+successor.Name)
}

func (r *virtualIPRun) partitionWithoutSidecar() {
	r.failsOver(func() {
		must(r.t, r.db1.Kill(r.ctx, lab.Sidecar))
		must(r.t, r.Isolate(r.ctx, r.db1))
	})
}

func (r *virtualIPRun) freeze() {
	var frozenAt time.Time
	r.failsOver(func() {
		must(r.t, r.db1.FreezeProcesses())
		frozenAt = time.Now()
	})

	// The processes wake up believing that they are the primary.
	thawed := time.Now()
	must(r.t, r.db1.ThawProcesses())
	r.pause(3 * time.Second)
	r.requireNoErrors(thawed, "after the former primary woke up")
	for _, commit := range r.clients.Commits() {
		if commit.Node == r.db1.Name && commit.Sent.After(frozenAt.Add(100*time.Millisecond)) { // a signal takes a moment
			r.t.Errorf("db1 acknowledged a write that was sent after it froze: %+v", commit)
		}
	}
}

func (r *virtualIPRun) requireNoErrors(since time.Time, when string) {
	r.t.Helper()
	if impact := r.recovery(since); len(impact.Failures) > 0 || impact.LongestPause > noStall {
		r.t.Errorf("%s, the application paused for %s and got these errors: %+v", when, impact.LongestPause, impact.Failures)
	}
}

// requireHeldFor checks that a node has the address without interruption.
func (r *virtualIPRun) requireHeldFor(n *lab.Node, d time.Duration) {
	r.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); r.pause(20 * time.Millisecond) {
		if has, err := n.HasAddress(r.address); !has {
			r.t.Fatalf("%s has lost the virtual IP: %v", n.Name, err)
		}
	}
}

// longerThanLifetime is the lease's TTL plus a margin.
const longerThanLifetime = 9 * time.Second

func (r *virtualIPRun) sidecarRestartAndRemoval() {
	began := time.Now()
	must(r.t, r.db1.Kill(r.ctx, lab.Sidecar))
	r.requireHeldFor(r.db1, longerThanLifetime)
	must(r.t, r.db1.StartSidecar())
	r.requireHeldFor(r.db1, longerThanLifetime)
	must(r.t, r.db1.Signal(lab.Sidecar, syscall.SIGSTOP))
	r.requireHeldFor(r.db1, longerThanLifetime)
	must(r.t, r.db1.Signal(lab.Sidecar, syscall.SIGCONT))
	r.requireNoErrors(began, "while the sidecar was away")

	// Network managers remove addresses that they do not know.
	began = time.Now()
	r.ip(r.db1, "address", "delete", r.address+"/32", "dev", "eth0")
	r.awaitHolders(r.db1)
	r.requireNoErrors(began, "after the address was removed")
}

func (r *virtualIPRun) ip(n *lab.Node, args ...string) {
	r.t.Helper()
	args = append([]string{"-n", filepath.Base(n.Namespace)}, args...)
	if out, err := exec.CommandContext(r.ctx, "ip", args...).CombinedOutput(); err != nil {
		r.t.Fatalf("ip %v: %v: %s", args, err, out)
	}
}

// withoutFailover has no lease to go by. A server that only lost its Unix socket keeps the address, and a stopped one
// does not.
func (r *virtualIPRun) withoutFailover() {
	began := time.Now()
	must(r.t, r.db1.Kill(r.ctx, lab.Sidecar))
	must(r.t, os.Rename(r.db1.Socket, r.db1.Socket+".moved"))
	must(r.t, r.db1.StartSidecar())
	r.requireHeldFor(r.db1, longerThanLifetime)
	r.requireNoErrors(began, "while the Unix socket was missing")
	must(r.t, os.Rename(r.db1.Socket+".moved", r.db1.Socket))

	must(r.t, r.db1.StopServer(r.ctx))
	r.awaitHolders()
	must(r.t, r.db1.StartServer(r.ctx))
	r.awaitHolders(r.db1)
	r.recovery(time.Now())

	// Nothing else would remove an address that has no time limit.
	must(r.t, r.db1.StopSidecar(r.ctx))
	must(r.t, r.db1.SetConfig(map[string]string{"node.virtual_ip": `""`}))
	must(r.t, r.db1.StartSidecar())
	r.awaitHolders()
	must(r.t, r.db1.StopSidecar(r.ctx))
	must(r.t, r.db1.SetConfig(map[string]string{"node.virtual_ip": r.address}))
	must(r.t, r.db1.StartSidecar())
}

// withoutQuorum has the primary fenced twice. Quorum returns the first time, and an operator steps in the second time.
func (r *virtualIPRun) withoutQuorum() {
	calls := r.recordHookCalls(r.db1)
	loseQuorum := func() {
		for _, n := range []*lab.Node{r.db2, r.db3} {
			must(r.t, r.BlockPeerPort(r.ctx, n))
		}
		r.awaitHolders()
	}

	loseQuorum()
	calls("primary start db1", "replica fenced")
	must(r.t, r.RestoreNetwork(r.ctx))
	r.awaitHolders(r.db1)
	calls("primary start db1", "replica fenced", "primary unfenced db1")
	r.recovery(time.Now())

	loseQuorum()
	r.command(r.db1, "open", "--no-majority")
	r.awaitHolders(r.db1)
	r.requireHeldFor(r.db1, longerThanLifetime)
	r.recovery(time.Now())

	// With the lease, the address gets a lifetime again.
	must(r.t, r.RestoreNetwork(r.ctx))
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "a limited lifetime", func(ctx context.Context) (bool, string) {
		only := netip.MustParseAddr(r.address).String()
		out, err := exec.CommandContext(ctx, "ip", "-n", filepath.Base(r.db1.Namespace), "address", "show", "dynamic", "to", only).CombinedOutput()
		return err == nil && len(out) > 0, fmt.Sprintf("%s %v", out, err)
	}))
}

// recordHookCalls gives a node a node.on_role hook. The returned function waits until its calls are the given ones,
// each as the last argument, RESILVER_REASON and RESILVER_PRIMARY.
func (r *virtualIPRun) recordHookCalls(n *lab.Node) (await func(want ...string)) {
	r.t.Helper()
	log := filepath.Join(r.Dir, n.Name+"-hook.log")
	script := `echo "$1" "$RESILVER_REASON" $RESILVER_PRIMARY >>"$0"`
	must(r.t, n.SetConfig(map[string]string{"node.on_role": fmt.Sprintf("[/bin/sh, -c, %q, %q]", script, log)}))
	must(r.t, n.StopSidecar(r.ctx))
	must(r.t, n.StartSidecar())

	await = func(want ...string) {
		r.t.Helper()
		must(r.t, lab.WaitFor(r.ctx, 30*time.Second, fmt.Sprintf("the hook calls %q", want), func(context.Context) (bool, string) {
			text, _ := os.ReadFile(log) // it does not exist before the first call
			return slices.Equal(strings.Split(strings.TrimSpace(string(text)), "\n"), want), string(text)
		}))
	}
	await("primary start " + n.Name)
	r.awaitLease(n)
	r.awaitProtected()
	return await
}
