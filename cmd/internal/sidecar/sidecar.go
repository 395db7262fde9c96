// Package sidecar is the composition root of `resilver run`. It builds every component from the configuration,
// starts them in order and stops them in reverse order. It neither chooses nor implements remedies. It may import
// any package except resilver-lab's.
//
// Start with sidecar.go and build.go, which list the components and their order. Then:
//   - member.go, member_admin.go: membership of the cluster, which an arbiter has too
//   - arbiter.go, arbiter_admin.go: a node without mysqld
//   - healer.go, scan.go, datachecks.go, role.go, fence.go, virtualip.go, liveness.go, crash.go, threads.go: wiring
//     of the healing packages
//   - settings.go: the effective configuration, whose whole policy is passed to the watchdog
//   - settings_cluster.go: the cluster-wide settings that `resilver config` shows and sets
//   - admin.go: the admin socket; status.go, history.go, nodes.go and doctor.go serve the commands of those names
//   - shutdown.go: the switchover before a planned stop of mysqld
//   - peerapi.go: requests from other sidecars
//   - metrics.go: the components' metrics, except those of gossip and Raft, which have their own
package sidecar

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"resilver/cmd/internal/clustersecret"
	"resilver/config"
	"resilver/config/secret"
	"resilver/healing"
	"resilver/healing/clone/donor"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/node/threads"
	"resilver/healing/rows/dataless"
	"resilver/healing/rows/scan"
	"resilver/healing/rows/schemadiff"
	"resilver/healing/topology/external"
	"resilver/healing/topology/fence"
	"resilver/healing/topology/historyloss"
	"resilver/healing/topology/liveness"
	"resilver/healing/topology/replication"
	"resilver/healing/topology/restart"
	"resilver/healing/topology/retention"
	"resilver/healing/topology/role"
	"resilver/healing/topology/vip"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Options are what does not come from the configuration file.
type Options struct {
	Logger  *slog.Logger
	Version string
	// Failpoint is called at named points of a rebuild, for crash tests.
	Failpoint func(point string)
	// DebianConfig is the path of debian.cnf. If it is empty, the host has no maintenance login.
	DebianConfig string
	// Ready is called once every part runs, Heartbeat with every look at the
	// server; both may be nil.
	Ready, Heartbeat func()
	// Secret is what the keys and passwords of a node in a container are made of; nil elsewhere.
	Secret *clustersecret.Keyring
	// Listen opens the HTTP port; nil: as usual.
	Listen func(address string) (net.Listener, error)
}

func (o Options) withDefaults() Options {
	if o.Ready == nil {
		o.Ready = func() {}
	}
	if o.Heartbeat == nil {
		o.Heartbeat = func() {}
	}
	return o
}

// Sidecar is resilver on a data node.
type Sidecar struct {
	member

	server                     *mysql.Server
	service                    service.Service
	threads                    *threads.Owner
	healGate                   *healGate
	secret                     *sharedSecret // nil outside containers
	initialReplicationPassword secret.Secret // in mysql.replication.password_file at the start
	donorRate                  *rate.Limiter // what this node sends as a donor
	recorder                   *mysqld.Recorder
	crashes                    *mysqld.CrashDetector
	healer                     *healing.Healer
	remediator                 *replication.Remediator
	withCredentials            func(mysql.SourceConfig) mysql.SourceConfig // with the account of mysql.replication, where a server has none stored
	clearErrant                func() error                                // what was found that only this node has
	wasWritablePrimary         bool                                        // it took writes as the primary at the last look
	provisionBlocker           atomic.Pointer[model.Guard]                 // what refused the latest request to provision
	loop                       *watchdog.Loop
	role                       *role.Reconciler
	restarts                   *restart.Manager
	confirmer                  *role.Confirmer
	dispatcher                 *role.Dispatcher
	externalSource             external.Tracker
	roleHook                   *role.Hook
	virtualIP                  *vip.Manager // nil without node.virtual_ip
	leaseHolder                *fence.LeaseHolder
	commitMonitor              *liveness.CommitMonitor
	primaryProbe               *liveness.PrimaryProbe
	historyLoss                *historyloss.Detector
	schemaChecker              *schemadiff.Checker
	errantDetector             *schemadiff.ErrantDetector
	datalessTracker            *dataless.Tracker
	scanner                    *scan.Scanner
	retention                  *retention.Monitor
	metrics                    *metrics
	contents                   *contentsCache
	donor                      *donor.Donor
	instance                   mysqld.Instance
	serverExited               statedir.Reader[bool]           // see virtualIPRole
	donorServer                *donor.Mysqld                   // what a donor knows of the server
	peerRemediesCache          ttlCache[[]model.Record]        // cures of the other nodes
	readiness                  atomic.Pointer[state.Readiness] // nil unless this node is the primary
	demoted                    atomic.Pointer[demotedServer]
	exceptions                 *exceptionWatcher
	skippedAcks                *fence.SkippedAcks
	promotionAdviceCache       ttlCache[role.Advice] // why this node is none
	expiringCertsCache         ttlCache[string]      // see expiringCertificates
	firstProbe                 chan struct{}         // closed after the first look at the server
	closeFirstProbe            sync.Once             // closes it
	checksumLanes              checksumLanes
	checksumCache              checksumCache
	healerResumed              atomic.Bool // what an earlier process left is taken up

	manualLoginCheck func(context.Context, state.Observation, state.View) func(*model.PeerState) model.LoginResult

	shutdowns    singleflight.Group // see prepareShutdown
	primaryCrash primaryCrash
	disk         boundedDisk
}

// Process is what `resilver run` runs: a [Sidecar] or an [Arbiter].
type Process interface {
	// Run works until ctx ends, or until a part cannot go on.
	Run(ctx context.Context) error
	// Reload applies another configuration file. It returns false if that needs a restart.
	Reload(file *config.Config) bool
	// Busy returns why the process should not be restarted now, or "".
	Busy() string
	// Retire is Busy for a caller that is about to restart it. After an empty answer no new work starts.
	Retire() string
}

// New builds the process that the configuration describes. It opens the peer port, and starts nothing.
func New(cfg *config.Config, o Options) (Process, error) {
	if cfg == nil || o.Logger == nil {
		return nil, errors.New("sidecar: configuration and logger are needed")
	}
	if cfg.Node.Arbiter {
		return newArbiter(cfg, o)
	}
	return newSidecar(cfg, o)
}

func newSidecar(cfg *config.Config, o Options) (*Sidecar, error) {
	s := &Sidecar{
		member:        member{cfg: cfg, opts: o.withDefaults()},
		firstProbe:    make(chan struct{}),
		checksumLanes: newChecksumLanes(),
		contents:      newContentsCache(),
		metrics:       newMetrics(prometheus.NewRegistry(), cfg.Cluster.Name, o.Version),
	}
	s.nodeMetrics = s.metrics.memberMetrics
	s.localSettings = s.effectiveSettings

	return s, s.build(
		s.buildStateDir, s.buildService, s.buildServer, s.buildThreads, s.buildSecret, s.buildPeerPort, s.buildRaft, s.buildSettings,
		s.buildHealGate, s.buildGossip, s.buildDonor, s.buildRecorder, s.buildDataless, s.buildHealer, s.buildDataChecks,
		s.buildScan, s.buildRetention, s.buildFence, s.buildVirtualIP, s.buildLiveness, s.buildRole, s.buildRestart, s.buildLoop, s.buildEvents, s.buildNotifier,
	)
}

// Run watches and heals until ctx ends, or until a part cannot go on.
func (s *Sidecar) Run(ctx context.Context) (err error) {
	ctx, release := DelayCancel(ctx, s.prepareHostShutdown)
	defer release()
	defer func() { err = errors.Join(err, s.stop()) }()
	if err := s.joinCluster(ctx, s.handlers()); err != nil {
		return err
	}
	s.onStop("healer", func() error { s.healer.Close(ctx.Err() != nil); return nil })
	if err := s.healer.Resume(); err != nil {
		// The start guard keeps refusing; nothing is healed until an operator has looked.
		return err
	}
	s.healerResumed.Store(true)
	return s.serve(ctx)
}

// serve runs the loops; the first that ends takes the others with it.
func (s *Sidecar) serve(ctx context.Context) error {
	s.startedAt = time.Now()
	sock, err := s.listenAdmin(&daemon{s})
	if err != nil {
		return err
	}
	if unit, ok := s.service.(*service.Systemd); ok {
		if err := unit.Check(ctx); err != nil {
			s.opts.Logger.Warn("mysqld's systemd unit is not set up for rebuilds", "error", err)
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	s.serveHTTP(ctx, g, &daemon{s}, s.firstProbe)
	drills := watchdog.DrillScheduler{Schedule: drillSchedule(s.currentConfig), Evaluate: s.loop.Evaluate, Begin: s.healer.Begin, Logger: s.opts.Logger}
	for _, run := range []func(context.Context) error{
		sock.Serve, s.loop.Run, drills.Run, s.healGate.run, s.recorder.Run, s.remediator.Run, s.runReconnector, s.role.Run, s.roleHook.Run, s.externalSource.Run, s.leaseHolder.Run, s.runLeaseVoter, s.historyLoss.Run, s.schemaChecker.Run, s.errantDetector.Run, s.datalessTracker.Run,
		s.runVirtualIP, s.completeInstallation, s.forecastFailover, s.runDataLossCounter, s.exceptions.run, s.commitMonitor.Run, s.primaryProbe.Run, s.restarts.Run, s.threads.Run,
		s.scanner.Run, s.retention.Run, s.events.Run, s.runNotifier, func(ctx context.Context) error { return s.contents.run(ctx, s.server) }, s.healer.Housekeep, s.healer.PruneNewest, s.donor.CleanUp,
	} {
		g.Go(func() error { return run(ctx) })
	}
	if s.secret != nil {
		g.Go(func() error { return s.secret.run(ctx) })
		g.Go(func() error { return s.secret.accounts.Run(ctx) })
	}
	s.procLimiter.limitIfIdle()
	s.opts.Ready()
	s.opts.Logger.Info("watching", "node", s.cfg.Node.Name, "cluster", s.cfg.Cluster.Name, "mode", s.currentConfig().Policy.Mode, "version", s.opts.Version)
	return g.Wait()
}
