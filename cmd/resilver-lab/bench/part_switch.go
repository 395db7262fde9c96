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
	switchIdle    = Figure{Name: "switch.idle", Text: "switchover, idle", Unit: seconds}
	switchLoaded  = Figure{Name: "switch.loaded", Text: "switchover under load", Unit: seconds}
	restartIdle   = Figure{Name: "restart.idle", Text: "graceful restart of the primary, idle", Unit: seconds}
	restartLoaded = Figure{Name: "restart.loaded", Text: "graceful restart of the primary under load", Unit: seconds}
	deathLoaded   = Figure{Name: "death.loaded", Text: "failover under load (policy.failover_after: 10s)", Unit: seconds}
)

// balanced returns the same figure for a client that connects through HAProxy.
func (f Figure) balanced() Figure {
	f.Name += ".haproxy"
	return f
}

func switchFigures(*Options) (fs figures) {
	fs.declare("Write downtime, direct connection", switchIdle, switchLoaded, restartIdle, restartLoaded, deathLoaded)
	fs.declare("Write downtime through HAProxy", switchIdle.balanced(), switchLoaded.balanced(), restartIdle.balanced(), restartLoaded.balanced(), deathLoaded.balanced())
	return fs
}

func switchLines(*Options) []line {
	return []line{
		{"Switchover, idle, direct", switchIdle},
		{"Switchover, idle, through HAProxy", switchIdle.balanced()},
		{"Switchover under load, direct", switchLoaded},
		{"Switchover under load, through HAProxy", switchLoaded.balanced()},
		{"Graceful restart of the primary under load, direct", restartLoaded},
		{"Graceful restart of the primary under load, through HAProxy", restartLoaded.balanced()},
		{"Failover under load, direct", deathLoaded},
		{"Failover under load, through HAProxy", deathLoaded.balanced()},
	}
}

func switchGoals(*Options) []goal {
	return []goal{
		{"switchover, direct connection", nil, plain(switchIdle), 0.5, false, seconds},
		{"switchover under load, direct connection", nil, plain(switchLoaded), 0.5, false, seconds},
		{"switchover under load, through HAProxy", nil, plain(switchLoaded.balanced()), 1, false, seconds},
		{"failover under load, through HAProxy", nil, plain(deathLoaded.balanced()), 12, false, seconds},
	}
}

// switchSettings make every server start read-only, as `resilver setup` does.
var switchSettings = map[string]string{"policy.open_primary": "auto", "policy.errant": "archive", "policy.errant_confirm": "2s", "policy.budget.node_per_day": "100", "policy.budget.cluster_per_hour": "100"}

// clientRate is the client's write attempts per second. It limits the resolution of the figures.
const clientRate = 100

// switches measures the write downtime of a switchover, a restart of the primary and a failover.
func (b *bench) switches(ctx context.Context) error {
	b.result.DataMB = b.SmallMB // more would change nothing
	return b.withLab(ctx, b.SmallMB, func(s *site, ctx context.Context) error {
		balancer, stop, err := s.c.StartBalancer(ctx)
		if err != nil {
			return err
		}
		defer stop()
		if err := s.recorded(ctx); err != nil {
			return err
		}
		var list []measure
		for _, m := range []struct {
			figure Figure
			loaded bool
			act    action
		}{{switchIdle, false, s.switchOver}, {switchLoaded, true, s.switchOver}, {restartIdle, false, s.restartPrimary}, {restartLoaded, true, s.restartPrimary}} {
			list = append(list, s.writeDowntime(m.figure, m.loaded, m.act, s.c.Addresses()...), s.writeDowntime(m.figure.balanced(), m.loaded, m.act, balancer))
		}
		if err := s.rounds(ctx, "write downtime", list...); err != nil {
			return err
		}
		return s.failovers(ctx, balancer)
	})
}

// failovers kills the primary's mysqld and sidecar with SIGKILL. It runs last because it enables automatic failover,
// which a slow restart would also trigger.
func (s *site) failovers(ctx context.Context, balancer string) error {
	if err := s.donor.Ask(ctx, new(struct{}), "config", "set", "policy.failover=auto"); err != nil {
		return err
	}
	dies := func(f Figure, addresses ...string) measure {
		m := s.writeDowntime(f, true, func(context.Context) error { return s.primary.Die() }, addresses...)
		return measure{s, m.name, func(ctx context.Context) error {
			return inTurn(ctx, s.waitForFailoverReady, m.run, s.rejoinFormerPrimary)
		}}
	}
	if err := s.rounds(ctx, "failover", dies(deathLoaded, s.c.Addresses()...), dies(deathLoaded.balanced(), balancer)); err != nil {
		return err
	}
	history, err := s.primary.History(ctx)
	var archives []string
	for _, r := range history {
		if r.Archive != nil {
			archives = append(archives, r.Archive.Path)
		}
	}
	_, forgetErr := s.c.ForgetArchived(ctx, archives) // replication is asynchronous
	return errors.Join(err, forgetErr)
}

// waitForFailoverReady waits until a failure of the primary would cause a failover.
func (s *site) waitForFailoverReady(ctx context.Context) error {
	err := lab.WaitFor(ctx, bootDeadline, "the primary lease", func(ctx context.Context) (bool, string) {
		status, err := s.primary.Status(ctx)
		return err == nil && status.FailoverSeconds != nil, fmt.Sprint(err)
	})
	return errors.Join(err, lab.Pause(ctx, 3*time.Second)) // lets the primary record that the last failover is complete
}

// rejoinFormerPrimary starts the killed node, and waits until it replicates from the new primary.
func (s *site) rejoinFormerPrimary(ctx context.Context) error {
	next, err := s.c.Primary(ctx)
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
	return s.replica.WaitReplicating(ctx, bootDeadline)
}

// writeDowntime measures how long act keeps a client of these addresses from committing.
func (s *site) writeDowntime(f Figure, loaded bool, act action, addresses ...string) measure {
	return measure{s, f.Name, func(ctx context.Context) (err error) {
		client, err := s.c.StartClient(ctx, clientRate, addresses...)
		if err != nil {
			return err
		}
		defer func() { _, failed := client.Stop(); err = errors.Join(err, failed) }()
		soak := time.Second
		if loaded {
			defer s.busy(ctx)()
			soak = s.Soak
		}
		if err := lab.Pause(ctx, soak); err != nil {
			return err
		}
		if _, err := client.LongestGap(ctx, bootDeadline); err != nil {
			return err
		}
		if err := act(ctx); err != nil {
			return err
		}
		downtime, err := client.LongestGap(ctx, bootDeadline)
		if err == nil {
			s.noteTime(f, downtime)
		}
		return err
	}}
}

// busyClients share the load.
const busyClients = 4

// busy starts additional clients that insert single rows until stop is called.
func (s *site) busy(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	for range busyClients {
		all.Go(func() { s.c.Write(ctx, max(1, s.Rate/busyClients), addRow(0)) })
	}
	return func() { cancel(); all.Wait() }
}

func (s *site) switchOver(ctx context.Context) error {
	var answer struct{}
	if err := s.donor.Ask(ctx, &answer, "switch", s.replica.Name); err != nil {
		return err
	}
	s.primary, s.replica = s.replica, s.primary
	return nil
}

func (s *site) restartPrimary(ctx context.Context) error {
	target := *s
	target.replica = s.primary // shutDown and boot act on this field
	return inTurn(ctx, target.shutDown, target.boot)
}
