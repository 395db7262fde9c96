// Package sidecar is the composition root of `resilver run`. It builds every component from the configuration in the
// order of dependency, starts them, and stops them in reverse order. It also adapts the requests of operators and peers.
// A decision belongs in the package that owns its subject. It may import any package except resilver-lab's.
//
// A data node runs a [Sidecar], and a node without mysqld an [Arbiter]. Both embed member, which holds the peer port,
// gossip and Raft. The types daemon and arbiterAPI serve their admin sockets.
//
// Start with sidecar.go, which lists the build steps and the background tasks, and pass.go, which lists what takes part
// in a pass. If two components need each other, build the state that they share first, as with pass.Latest, or hand the
// later one over as an argument of Run or of a poller. Then:
//   - member.go, member_admin.go: membership of the cluster, which an arbiter has too
//   - arbiter.go, arbiter_admin.go: a node without mysqld
//   - build.go: the local mysqld and its service manager
//   - healer.go, scan.go, datachecks.go, dataloss.go, role.go, fence.go, virtualip.go, liveness.go, replication.go,
//     logins.go, provision.go, shutdown.go, backup.go, archiver.go: the other build steps
//   - settings.go: passes the effective configuration to the components
//   - settings_cluster.go: the cluster-wide settings that `resilver config` shows and sets
//   - secret.go: the cluster secret of nodes in containers; gossipkey.go: rotation of the gossip key
//   - admin.go: the commands that plan and start rebuilds; accept.go, status.go, history.go, nodes.go, restart.go,
//     restore.go and doctor*.go serve the commands of those names
//   - peerapi.go, checksums.go: requests from other sidecars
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
	"golang.org/x/time/rate"

	"resilver/cmd/internal/clustersecret"
	"resilver/cmd/internal/liveconfig"
	"resilver/cmd/internal/shutdown"
	"resilver/config"
	"resilver/config/secret"
	"resilver/healing"
	"resilver/healing/backup/keeper"
	"resilver/healing/clone/donor"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rebuild/provision"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/dataless"
	"resilver/healing/rows/scan"
	"resilver/healing/rows/schemadiff"
	"resilver/healing/topology/external"
	"resilver/healing/topology/fence"
	"resilver/healing/topology/historyloss"
	"resilver/healing/topology/liveness"
	"resilver/healing/topology/logins"
	"resilver/healing/topology/losscount"
	"resilver/healing/topology/recovery"
	"resilver/healing/topology/restart"
	"resilver/healing/topology/retention"
	"resilver/healing/topology/role"
	"resilver/healing/topology/vip"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/pass"
	"resilver/watchdog/sys/statedir"
	"resilver/watchdog/sys/ttlcache"
)

// Options holds the inputs of [New] that do not come from the configuration file.
type Options struct {
	Logger  *slog.Logger
	Version string
	// Failpoint is called at named points of a rebuild, for crash tests.
	Failpoint func(point string)
	// DebianConfig is the path of debian.cnf. If it is empty, the host has no maintenance login.
	DebianConfig string
	// Ready, if set, is called once all components are running.
	Ready func()
	// Heartbeat, if set, is called after every probe of mysqld.
	Heartbeat func()
	// Secret is the keyring from which a node in a container derives its keys and passwords. It is nil on a host.
	Secret *clustersecret.Keyring
	// Listen, if set, replaces the default way of opening the HTTP port.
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

	// The local mysqld.
	server       *mysql.Server
	service      service.Service
	systemd      *service.Systemd // nil unless that is the service manager
	instance     mysqld.Instance
	replication  *replication.Reconciler
	recorder     *mysqld.Recorder
	crashes      *mysqld.CrashDetector
	contents     *donor.ContentsCache
	crashTracker *recovery.Tracker
	replicaStart mysqld.ReplicaStartCache
	dataSeries   mysqld.DataSeriesMonitor
	exceptions   *role.ExceptionWatcher
	disk         boundedDisk

	// Credentials.
	secret                     *clustersecret.DataNode // nil outside containers
	initialReplicationPassword secret.Secret           // read from mysql.replication.password_file at the start
	refusedLogins              *mysqld.RefusedLogins
	logins                     *logins.Tester

	// The watchdog.
	latest          *pass.Latest
	loop            *watchdog.Loop
	metrics         *metrics
	firstProbe      chan struct{} // closed after the first probe of mysqld
	closeFirstProbe sync.Once

	// Healing and cloning.
	healGate          *liveconfig.HealGate
	rebuilding        healing.Current
	healer            *healing.Healer
	healerResumed     atomic.Bool // the healer has resumed what an earlier process left unfinished
	preflight         preflight.Options
	peerRemediesCache ttlcache.Cache[[]model.Record] // the other nodes' recovery actions
	installer         *provision.Installer
	donor             *donor.Donor
	donorServer       *donor.Mysqld // the local mysqld, as package donor sees it
	donorRate         *rate.Limiter // limits the bytes per second that this node sends as a donor
	keeper            *keeper.Keeper

	// Checks of the data.
	historyLoss     *historyloss.Detector
	schemaChecker   *schemadiff.Checker
	errantDetector  *schemadiff.ErrantDetector
	datalessTracker *dataless.Tracker
	scanner         *scan.Scanner
	retention       *retention.Monitor
	checksums       *compare.Responder

	// The replication role.
	role            *role.Reconciler
	roleStanding    *role.Standing
	confirmer       *role.Confirmer
	dispatcher      *role.Dispatcher
	roleHook        *role.Hook
	restarts        *restart.Manager
	externalSource  *external.Source
	externalTracker *external.Tracker
	virtualIP       *vip.Manager          // nil without node.virtual_ip
	serverExited    statedir.Reader[bool] // see virtualIPRole
	shutdown        *shutdown.Coordinator

	// Failover.
	leaseHolder          *fence.LeaseHolder
	skippedAcks          *fence.SkippedAcks
	commitMonitor        *liveness.CommitMonitor
	primaryProbe         *liveness.PrimaryProbe
	forecaster           *role.Forecaster
	lossCounter          *losscount.Counter
	promotionAdviceCache ttlcache.Cache[role.Advice] // see IneligibleReason
}

// Process is what `resilver run` runs: a [Sidecar] or an [Arbiter].
type Process interface {
	// Run runs until ctx is cancelled or a component fails.
	Run(ctx context.Context) error
	// Reload applies another configuration file. It returns false if that needs a restart.
	Reload(file *config.Config) bool
	// Busy returns why the process should not be restarted now, or "".
	Busy() string
	// Retire is like Busy, for a caller that is about to restart the process. If it returns "", no new work starts.
	Retire() string
}

// New returns an [Arbiter] if the configuration key node.arbiter is set, and otherwise a [Sidecar]. It opens the peer
// port, but starts no component.
func New(cfg *config.Config, opts Options) (Process, error) {
	if cfg == nil || opts.Logger == nil {
		return nil, errors.New("sidecar: configuration and logger are needed")
	}
	if cfg.Node.Arbiter {
		return newArbiter(cfg, opts)
	}
	return newSidecar(cfg, opts)
}

func newSidecar(cfg *config.Config, opts Options) (*Sidecar, error) {
	s := &Sidecar{
		member:     member{cfg: cfg, opts: opts.withDefaults()},
		latest:     pass.NewLatest(),
		firstProbe: make(chan struct{}),
		metrics:    newMetrics(prometheus.NewRegistry(), cfg.Cluster.Name, opts.Version),
	}
	s.nodeMetrics = s.metrics.memberMetrics

	// A step may use only the components of earlier steps, even in a closure. A test in package archtest checks that.
	return s, s.build(
		// The cluster.
		s.buildStateDir,
		s.buildPeerPort,
		s.buildRaft,
		s.buildSettings,
		s.buildHealGate,
		s.buildGossip,

		// The local mysqld.
		s.buildSystemd,
		s.buildServer,
		s.buildRecorder,
		s.buildService,
		s.buildRefusedLogins,
		s.buildFence,
		s.buildLossCounter,
		s.buildDataless,
		s.buildPreflight,
		s.buildReplication,
		s.buildDonor,
		s.buildDataChecks,

		// The role.
		s.buildInstaller,
		s.buildLiveness,
		s.buildVirtualIP,
		s.buildRole,
		s.buildRestart,
		s.buildShutdown,

		// Healing.
		s.buildKeeper,
		s.buildScan,
		s.buildHealer,
		s.buildLogins,
		s.buildChecksums,

		// The loop, and what reads its results.
		s.buildLoop,
		s.buildSecret,
		s.buildEvents,
		s.buildNotifier,
	)
}

// Run watches and heals the local mysqld until ctx is cancelled or a component fails.
func (s *Sidecar) Run(ctx context.Context) (err error) {
	ctx, release := shutdown.DelayCancel(ctx, s.shutdown.PrepareForHost)
	defer release()
	defer func() { err = errors.Join(err, s.stop()) }()

	if err := s.joinCluster(ctx, s.handlers()); err != nil {
		return err
	}

	s.onStop("healer", func() error { s.healer.Close(ctx.Err() != nil); return nil })
	if err := s.healer.Resume(); err != nil {
		// The check that runs before each start of mysqld keeps refusing that start, and nothing is healed until an
		// operator has investigated.
		return err
	}
	s.healerResumed.Store(true)

	return s.serve(ctx)
}

// serve runs the admin socket, the HTTP port and all background tasks. The first one that fails stops the others.
func (s *Sidecar) serve(ctx context.Context) error {
	s.startedAt = time.Now()
	adminServer, err := s.listenAdmin(&daemon{s})
	if err != nil {
		return err
	}

	if s.systemd != nil {
		if err := s.systemd.Check(ctx); err != nil {
			s.opts.Logger.Warn("mysqld's systemd unit is not set up for rebuilds", "error", err)
		}
	}

	g, ctx := errgroup.WithContext(ctx)
	s.serveHTTP(ctx, g, &daemon{s}, s.firstProbe)
	g.Go(func() error { return adminServer.Serve(ctx) })
	for _, run := range s.backgroundTasks() {
		g.Go(func() error { return run(ctx) })
	}

	s.procLimiter.limitIfIdle()
	s.opts.Ready()
	s.opts.Logger.Info("watching", "node", s.cfg.Node.Name, "cluster", s.cfg.Cluster.Name,
		"mode", s.currentConfig().Policy.Mode, "version", s.opts.Version)
	return g.Wait()
}

// backgroundTasks returns the functions that each run in their own goroutine while the sidecar serves.
func (s *Sidecar) backgroundTasks() []func(context.Context) error {
	starter := watchdog.Starter{Evaluate: s.loop.Evaluate, Begin: s.healer.Begin, Logger: s.opts.Logger}
	drills := watchdog.DrillScheduler{Starter: starter, Schedule: drillSchedule(s.currentConfig)}

	tasks := []func(context.Context) error{
		func(ctx context.Context) error { return s.loop.Run(ctx, s.pollers()...) },
		drills.Run,
		s.newBackupScheduler(starter).Run,
		s.newTestScheduler(starter).Run,
		s.runKeeper,
		s.newArchiver().Run,
		s.recorder.Run,
		s.role.Run,
		s.roleHook.Run,
		s.leaseHolder.Run,
		s.runLeaseVoter,
		s.historyLoss.Run,
		s.commitMonitor.Run,
		s.restarts.Run,
		s.replication.Run,
		s.scanner.Run,
		s.events.Run,
		s.runNotifier,
		s.contents.Run,
		func(ctx context.Context) error { return s.healer.RunRetries(ctx, s.loop.Evaluate) },
		s.healer.Housekeep,
		s.healer.PruneNewest,
		s.donor.CleanUp,
	}
	if s.virtualIP != nil {
		tasks = append(tasks, s.virtualIP.Run)
	}
	if s.secret != nil {
		tasks = append(tasks, s.secret.Run, s.secret.Accounts.Run)
	}
	return tasks
}
