package sidecar

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"resilver/cmd/internal/clustersecret"
	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/topology/fence"
	"resilver/healing/topology/liveness"
	"resilver/healing/topology/role"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Arbiter is resilver on a node without mysqld. It votes in Raft, grants renewals of the primary lease, and tells a
// failover what it knows about the primary.
type Arbiter struct {
	member

	voter       *role.Arbiter
	portWitness *liveness.PortWitness
	secret      *clustersecret.Arbiter // nil outside containers
}

func newArbiter(cfg *config.Config, opts Options) (*Arbiter, error) {
	a := &Arbiter{member: member{
		cfg:         cfg,
		opts:        opts.withDefaults(),
		nodeMetrics: newMemberMetrics(prometheus.NewRegistry(), cfg.Cluster.Name, opts.Version),
	}}
	a.nodeMetrics.setRole(state.RoleArbiter)
	// The alert ResilverNoPrimary ignores a cluster in which a node lacks this metric.
	a.nodeMetrics.setServesWrites(false)

	return a, a.build(
		a.lockStateDir,
		a.buildPeerPort,
		a.buildRaft,
		a.buildGossip,
		a.buildVoter,
		a.buildSecret,
		a.buildEvents,
		a.buildNotifier,
	)
}

// buildVoter builds the arbiter's part in failovers: it votes on renewals of the primary lease, and probes the
// primary's SQL port. buildVoter also sets up a.settings, which merges the configuration file with the cluster-wide
// settings.
func (a *Arbiter) buildVoter() error {
	a.trackSettings(func(*config.Config) {})
	a.leaseVoter = fence.NewLeaseVoter(a.raft.Primary)
	a.voter = &role.Arbiter{Consensus: a.raft, LeaseVoter: a.leaseVoter, View: a.gossip.View}
	a.portWitness = &liveness.PortWitness{View: a.gossip.View, Connect: mysql.ProbeTCP}
	return nil
}

// handlers returns the handlers for the requests that other sidecars may send to an arbiter. An arbiter has no mysqld,
// so it answers requests for its server's state with an empty observation.
func (a *Arbiter) handlers() peer.Handlers {
	withoutServer := func(context.Context, string) (model.PeerState, error) {
		return stateForNonMembers(state.Observation{}, a.raft.Primary()), nil
	}
	return peer.Handlers{
		State:            withoutServer,
		ReplicationState: withoutServer,
		Notifications:    a.notificationLedger,
		Report:           a.fullReport,

		Consensus: a.raft.Handle,
		Renew:     a.handleLeaseRenewal,
		Voter:     a.voter,
		Secrets:   a.secret.Status,
		Config:    func(context.Context) (model.Settings, error) { return model.Settings{}, nil },
		PeerCheck: func(ctx context.Context, caller string) (model.PeerCheck, error) {
			return a.checkConnectionToCaller(ctx, caller), nil
		},
	}
}

// Run joins the cluster, and runs the admin socket, the HTTP port and the arbiter's background tasks until ctx is
// cancelled or one of them fails. It stops all components before it returns.
func (a *Arbiter) Run(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, a.stop()) }()
	if err := a.joinCluster(ctx, a.handlers()); err != nil {
		return err
	}

	a.startedAt = time.Now()
	adminServer, err := a.listenAdmin(arbiterAPI{a})
	if err != nil {
		return err
	}
	a.publishReport()

	// An arbiter has no first probe to wait for, so it serves HTTP at once.
	ready := make(chan struct{})
	close(ready)
	g, ctx := errgroup.WithContext(ctx)
	a.serveHTTP(ctx, g, arbiterAPI{a}, ready)

	tasks := []func(context.Context) error{
		adminServer.Serve,
		a.voter.Run,
		a.events.Run,
		a.runNotifier,
		a.runReporter,
		a.portWitness.Run,
		a.secret.Run,
	}
	for _, run := range tasks {
		g.Go(func() error { return run(ctx) })
	}

	a.procLimiter.limitIfIdle()
	a.opts.Ready()
	a.opts.Logger.Info("running as an arbiter",
		"node", a.cfg.Node.Name, "cluster", a.cfg.Cluster.Name, "version", a.opts.Version)
	return g.Wait()
}

// runReporter tells the other nodes, the metrics and the service manager that this node is alive, until ctx is
// cancelled.
func (a *Arbiter) runReporter(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(a.cfg.Probe.Interval)) == nil {
		a.publishReport()
	}
	return nil
}

// publishReport publishes the arbiter's gossip report, updates the metrics, and tells the service manager that the
// process is alive. If a replica cannot connect to the primary's SQL port but the arbiter can, the report says so.
func (a *Arbiter) publishReport() {
	a.gossip.Publish(state.ArbiterReport(a.portWitness.Reached(), time.Now()))
	a.exportClusterMetrics()
	a.opts.Heartbeat()
}

// Busy returns why the arbiter should not be restarted now, or "" if it can be. The only reason is a rebuild or similar
// operation in progress on a data node, which may need the arbiter's Raft vote.
func (a *Arbiter) Busy() string { return a.raft.State().OperationInProgress() }

// Retire returns why the arbiter should not be stopped now, or "" if it can be. An arbiter starts no rebuilds, so
// unlike a data node it has nothing to prepare for the stop.
func (a *Arbiter) Retire() string { return a.Busy() }
