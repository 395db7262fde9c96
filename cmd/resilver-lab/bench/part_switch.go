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

func switchFigures(*Options) (fs figures) {
	fs.declare("Write downtime, direct connection", switchIdle, switchLoaded, restartIdle, restartLoaded, failoverLoaded)
	fs.declare("Write downtime through HAProxy", switchIdle.throughHAProxy(), switchLoaded.throughHAProxy(), restartIdle.throughHAProxy(), restartLoaded.throughHAProxy(), failoverLoaded.throughHAProxy())
	return fs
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

func switchGoals(*Options) []goal {
	return []goal{
		{"switchover, direct connection", nil, medianValue(switchIdle), 0.5, false, unitSeconds},
		{"switchover under load, direct connection", nil, medianValue(switchLoaded), 0.5, false, unitSeconds},
		{"switchover under load, through HAProxy", nil, medianValue(switchLoaded.throughHAProxy()), 1, false, unitSeconds},
		{"failover under load, through HAProxy", nil, medianValue(failoverLoaded.throughHAProxy()), 12, false, unitSeconds},
	}
}

// switchSettings make every server start read-only, as `resilver setup` does.
var switchSettings = map[string]string{"policy.open_primary": "auto", "policy.errant": "archive", "policy.errant_confirm": "2s", "policy.budget.node_per_day": "100", "policy.budget.cluster_per_hour": "100"}

// clientRate is the client's write attempts per second. It limits the resolution of the figures.
const clientRate = 100

// runSwitchPart measures the write downtime of a switchover, a restart of the primary and a failover.
func (b *bench) runSwitchPart(ctx context.Context) error {
	b.result.DataMB = b.SmallMB // more would change nothing
	return b.withLab(ctx, b.SmallMB, func(s *testbed, ctx context.Context) error {
		balancer, stop, err := s.cluster.StartBalancer(ctx)
		if err != nil {
			return err
		}
		defer stop()
		if err := s.waitForPrimaryRecord(ctx); err != nil {
			return err
		}
		var list []measurement
		for _, m := range []struct {
			figure Figure
			loaded bool
			act    action
		}{{switchIdle, false, s.switchOver}, {switchLoaded, true, s.switchOver}, {restartIdle, false, s.restartPrimary}, {restartLoaded, true, s.restartPrimary}} {
			list = append(list, s.writeDowntime(m.figure, m.loaded, m.act, s.cluster.Addresses()...), s.writeDowntime(m.figure.throughHAProxy(), m.loaded, m.act, balancer))
		}
		if err := s.runRounds(ctx, "write downtime", list...); err != nil {
			return err
		}
		return s.measureFailovers(ctx, balancer)
	})
}

// measureFailovers kills the primary's mysqld and sidecar with SIGKILL. It runs last because it enables automatic failover,
// which a slow restart would also trigger.
func (s *testbed) measureFailovers(ctx context.Context, balancer string) error {
	if err := s.donor.Ask(ctx, new(struct{}), "config", "set", "policy.failover=auto"); err != nil {
		return err
	}
	dies := func(f Figure, addresses ...string) measurement {
		m := s.writeDowntime(f, true, func(context.Context) error { return s.primary.Die() }, addresses...)
		return measurement{s, m.name, func(ctx context.Context) error {
			return runInOrder(ctx, s.waitForFailoverReady, m.run, s.rejoinFormerPrimary)
		}}
	}
	if err := s.runRounds(ctx, "failover", dies(failoverLoaded, s.cluster.Addresses()...), dies(failoverLoaded.throughHAProxy(), balancer)); err != nil {
		return err
	}
	history, err := s.primary.History(ctx)
	var archives []string
	for _, r := range history {
		if r.Archive != nil {
			archives = append(archives, r.Archive.Path)
		}
	}
	_, forgetErr := s.cluster.ForgetArchived(ctx, archives) // replication is asynchronous
	return errors.Join(err, forgetErr)
}

// waitForFailoverReady waits until a failure of the primary would cause a failover.
func (s *testbed) waitForFailoverReady(ctx context.Context) error {
	err := lab.WaitFor(ctx, bootTimeout, "the primary lease", func(ctx context.Context) (bool, string) {
		status, err := s.primary.Status(ctx)
		return err == nil && status.FailoverSeconds != nil, fmt.Sprint(err)
	})
	return errors.Join(err, lab.Pause(ctx, 3*time.Second)) // lets the primary record that the last failover is complete
}

// rejoinFormerPrimary starts the killed node, and waits until it replicates from the new primary.
func (s *testbed) rejoinFormerPrimary(ctx context.Context) error {
	next, err := s.cluster.Primary(ctx)
	if err != nil {
		return err
	}
	if next == s.donor {
		s.donor = s.replica
	}
	s.primary, s.replica = next, s.primary
	if err := errors.Join(s.replica.StartServer(ctx), s.replica.StartSidecar()); err != nil {
		return err
	}
	return s.replica.WaitReplicating(ctx, bootTimeout)
}

// writeDowntime measures how long act keeps a client of these addresses from committing.
func (s *testbed) writeDowntime(f Figure, loaded bool, act action, addresses ...string) measurement {
	return measurement{s, f.Name, func(ctx context.Context) (err error) {
		client, err := s.cluster.StartClient(ctx, clientRate, addresses...)
		if err != nil {
			return err
		}
		defer func() { _, failed := client.Stop(); err = errors.Join(err, failed) }()
		soak := time.Second
		if loaded {
			defer s.startLoadClients(ctx)()
			soak = s.Soak
		}
		if err := lab.Pause(ctx, soak); err != nil {
			return err
		}
		if _, err := client.LongestGap(ctx, bootTimeout); err != nil {
			return err
		}
		if err := act(ctx); err != nil {
			return err
		}
		downtime, err := client.LongestGap(ctx, bootTimeout)
		if err == nil {
			s.recordDuration(f, downtime)
		}
		return err
	}}
}

// loadClients share the load.
const loadClients = 4

// startLoadClients starts additional clients that insert single rows until stop is called.
func (s *testbed) startLoadClients(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	for range loadClients {
		all.Go(func() { s.cluster.Write(ctx, max(1, s.Rate/loadClients), insertRowStatement(0)) })
	}
	return func() { cancel(); all.Wait() }
}

func (s *testbed) switchOver(ctx context.Context) error {
	var answer struct{}
	if err := s.donor.Ask(ctx, &answer, "switch", s.replica.Name); err != nil {
		return err
	}
	s.primary, s.replica = s.replica, s.primary
	return nil
}

func (s *testbed) restartPrimary(ctx context.Context) error {
	target := *s
	target.replica = s.primary // stopReplica and boot act on this field
	return runInOrder(ctx, target.stopReplica, target.startReplica)
}
