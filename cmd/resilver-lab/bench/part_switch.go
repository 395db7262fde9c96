package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// These figures are write downtimes: the longest gap between the acknowledgements of one client that writes continuously.
var (
	switchIdle     = Figure{Name: "switch.idle", Text: "switchover, idle", Unit: unitSeconds}
	switchLoaded   = Figure{Name: "switch.loaded", Text: "switchover under load", Unit: unitSeconds}
	restartIdle    = Figure{Name: "restart.idle", Text: "graceful restart of the primary, idle", Unit: unitSeconds}
	restartLoaded  = Figure{Name: "restart.loaded", Text: "graceful restart of the primary under load", Unit: unitSeconds}
	failoverLoaded = Figure{Name: "death.loaded", Text: "failover under load (policy.failover_after: 10s)", Unit: unitSeconds}
)

// throughHAProxy returns the same figure for a client that connects through HAProxy.
func (f Figure) throughHAProxy() Figure {
	f.Name += ".haproxy"
	return f
}

func switchFigures(*Options) (figs figures) {
	direct := []Figure{switchIdle, switchLoaded, restartIdle, restartLoaded, failoverLoaded}
	figs.declare("Write downtime, direct connection", direct...)
	for _, figure := range direct {
		figs.declare("Write downtime through HAProxy", figure.throughHAProxy())
	}
	return figs
}

func switchPageRows(*Options) []pageRow {
	return []pageRow{
		{"Switchover, idle, direct", switchIdle},
		{"Switchover, idle, through HAProxy", switchIdle.throughHAProxy()},
		{"Switchover under load, direct", switchLoaded},
		{"Switchover under load, through HAProxy", switchLoaded.throughHAProxy()},
		{"Graceful restart of the primary under load, direct", restartLoaded},
		{"Graceful restart of the primary under load, through HAProxy", restartLoaded.throughHAProxy()},
		{"Failover under load, direct", failoverLoaded},
		{"Failover under load, through HAProxy", failoverLoaded.throughHAProxy()},
	}
}

// switchGoals returns the limits on write downtime, in seconds.
func switchGoals(*Options) []goal {
	return []goal{
		medianAtMost("switchover, direct connection", switchIdle, 0.5),
		medianAtMost("switchover under load, direct connection", switchLoaded, 0.5),
		medianAtMost("switchover under load, through HAProxy", switchLoaded.throughHAProxy(), 1),
		medianAtMost("failover under load, through HAProxy", failoverLoaded.throughHAProxy(), 12),
	}
}

// switchSettings make every server start read-only, as `resilver setup` does, and let former primaries rejoin
// automatically in every round.
var switchSettings = map[string]string{
	"policy.open_primary":            "auto",
	"policy.errant":                  "archive",
	"policy.errant_confirm":          "2s",
	"policy.budget.node_per_day":     "100",
	"policy.budget.cluster_per_hour": "100",
}

// clientRate is the client's write attempts per second. It limits the resolution of the figures.
const clientRate = 100

// runSwitchPart measures the write downtime of a switchover, a restart of the primary and a failover.
func (b *bench) runSwitchPart(ctx context.Context) error {
	b.result.DataMB = b.SmallMB // more data would not change the figures
	return b.withLab(ctx, b.SmallMB, func(tb *testbed, ctx context.Context) error {
		haproxyAddress, stopHAProxy, err := tb.cluster.StartBalancer(ctx)
		if err != nil {
			return err
		}
		defer stopHAProxy()

		if err := tb.waitForPrimaryRecord(ctx); err != nil {
			return err
		}
		if err := tb.measureSwitchoversAndRestarts(ctx, haproxyAddress); err != nil {
			return err
		}
		return tb.measureFailovers(ctx, haproxyAddress)
	})
}

// measureSwitchoversAndRestarts measures write downtime for a client that connects directly and for one behind HAProxy.
func (tb *testbed) measureSwitchoversAndRestarts(ctx context.Context, haproxyAddress string) error {
	cases := []struct {
		figure    Figure
		underLoad bool
		disrupt   action
	}{
		{figure: switchIdle, disrupt: tb.switchOver},
		{figure: switchLoaded, underLoad: true, disrupt: tb.switchOver},
		{figure: restartIdle, disrupt: tb.restartPrimary},
		{figure: restartLoaded, underLoad: true, disrupt: tb.restartPrimary},
	}

	var measurements []measurement
	for _, c := range cases {
		measurements = append(measurements,
			tb.writeDowntime(c.figure, c.underLoad, c.disrupt, tb.cluster.Addresses()...),
			tb.writeDowntime(c.figure.throughHAProxy(), c.underLoad, c.disrupt, haproxyAddress),
		)
	}
	return tb.runRounds(ctx, "write downtime", measurements...)
}

// measureFailovers measures the write downtime of automatic failovers. It must run last, because it enables automatic
// failover, which a slow restart would also trigger.
func (tb *testbed) measureFailovers(ctx context.Context, haproxyAddress string) error {
	if err := tb.donor.RunResilverJSON(ctx, new(struct{}), "config", "set", "policy.failover=auto"); err != nil {
		return err
	}

	direct := tb.failoverDowntime(failoverLoaded, tb.cluster.Addresses()...)
	proxied := tb.failoverDowntime(failoverLoaded.throughHAProxy(), haproxyAddress)
	if err := tb.runRounds(ctx, "failover", direct, proxied); err != nil {
		return err
	}

	// Replication is asynchronous, so a failover may lose acknowledged rows. The final data check must not expect the
	// rows that resilver has archived.
	history, historyErr := tb.primary.RebuildHistory(ctx)
	var archives []string
	for _, record := range history {
		if record.Archive != nil {
			archives = append(archives, record.Archive.Path)
		}
	}
	_, forgetErr := tb.cluster.ForgetArchivedRows(ctx, archives)
	return errors.Join(historyErr, forgetErr)
}

// failoverDowntime kills the primary's mysqld and sidecar with SIGKILL under load, and measures the write downtime of a
// client of the given addresses. It then lets the killed node rejoin as a replica.
func (tb *testbed) failoverDowntime(figure Figure, addresses ...string) measurement {
	killPrimary := func(context.Context) error { return tb.primary.KillAll() }
	downtime := tb.writeDowntime(figure, true, killPrimary, addresses...)
	return tb.newMeasurement(downtime.name, func(ctx context.Context) error {
		return runInOrder(ctx, tb.waitForFailoverReady, downtime.run, tb.rejoinFormerPrimary)
	})
}

// waitForFailoverReady waits until a failure of the primary would cause a failover.
func (tb *testbed) waitForFailoverReady(ctx context.Context) error {
	err := lab.WaitFor(ctx, bootTimeout, "the primary lease", func(ctx context.Context) (bool, string) {
		status, err := tb.primary.Status(ctx)
		return err == nil && status.FailoverSeconds != nil, fmt.Sprint(err)
	})
	return errors.Join(err, lab.Sleep(ctx, 3*time.Second)) // lets the primary record that the last failover is complete
}

// rejoinFormerPrimary starts the killed node, and waits until it replicates from the new primary. That node becomes
// tb.replica.
func (tb *testbed) rejoinFormerPrimary(ctx context.Context) error {
	newPrimary, err := tb.cluster.Primary(ctx)
	if err != nil {
		return err
	}

	if newPrimary == tb.donor {
		tb.donor = tb.replica
	}
	tb.replica = tb.primary
	tb.primary = newPrimary

	if err := errors.Join(tb.replica.StartServer(ctx), tb.replica.StartSidecar()); err != nil {
		return err
	}
	return tb.replica.WaitReplicating(ctx, bootTimeout)
}

// writeDowntime measures how long disrupt keeps a client of the given addresses from committing.
func (tb *testbed) writeDowntime(figure Figure, underLoad bool, disrupt action, addresses ...string) measurement {
	return tb.newMeasurement(figure.Name, func(ctx context.Context) (err error) {
		client, err := tb.cluster.StartClientLoad(ctx, clientRate, addresses...)
		if err != nil {
			return err
		}
		defer func() {
			_, stopErr := client.Stop()
			err = errors.Join(err, stopErr)
		}()

		soak := time.Second
		if underLoad {
			stopLoad := tb.startLoadClients(ctx)
			defer stopLoad()
			soak = tb.Soak
		}
		if err := lab.Sleep(ctx, soak); err != nil {
			return err
		}

		if _, err := client.LongestGap(ctx, bootTimeout); err != nil { // starts a new measurement
			return err
		}
		if err := disrupt(ctx); err != nil {
			return err
		}
		downtime, err := client.LongestGap(ctx, bootTimeout)
		if err != nil {
			return err
		}

		tb.recordDuration(figure, downtime)
		return nil
	})
}

// loadClients is the number of clients that share the write rate in measurements under load.
const loadClients = 4

// startLoadClients starts additional clients that insert single rows until stop is called.
func (tb *testbed) startLoadClients(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for range loadClients {
		running.Go(func() { tb.cluster.WriteRepeatedly(ctx, max(1, tb.Rate/loadClients), insertRowStatement(0)) })
	}

	return func() {
		cancel()
		running.Wait()
	}
}

// switchOver promotes the replica with `resilver switch`, and swaps the two nodes' roles in the testbed.
func (tb *testbed) switchOver(ctx context.Context) error {
	var response struct{}
	if err := tb.donor.RunResilverJSON(ctx, &response, "switch", tb.replica.Name); err != nil {
		return err
	}
	tb.primary, tb.replica = tb.replica, tb.primary
	return nil
}

func (tb *testbed) restartPrimary(ctx context.Context) error {
	// stopReplica and startReplica act on the replica field, so use a copy in which that field is the primary.
	target := *tb
	target.replica = tb.primary
	return runInOrder(ctx, target.stopReplica, target.startReplica)
}
