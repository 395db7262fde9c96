package sidecar

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/gossip/peer"
	"resilver/healing/node/service"
	"resilver/healing/topology/fence"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// fenceTarget gives a holder of the primary lease access to the local mysqld and to the other sidecars.
type fenceTarget struct {
	*mysql.Server
	*peer.Client
	// lastObservation returns the watchdog's latest probe. It is nil in the standby fence process.
	lastObservation func() state.Observation
	cluster         model.Cluster // nil in the standby fence process
}

func (f fenceTarget) View() state.View {
	if f.cluster == nil {
		return state.View{}
	}
	return f.cluster.View()
}

// maxFenceObservationAge is how long the lease holder may reuse a probe of the watchdog.
const maxFenceObservationAge = 1200 * time.Millisecond

// Observe returns the state of the local mysqld. It reuses the sidecar's last probe if that is younger than
// maxFenceObservationAge and found the server writable. Otherwise it probes the server.
func (f fenceTarget) Observe(ctx context.Context) state.Observation {
	if f.lastObservation != nil {
		if obs := f.lastObservation(); obs.Writable() && time.Since(obs.At) < maxFenceObservationAge {
			return obs
		}
	}
	return f.Server.Observe(ctx)
}

func (fenceTarget) ProcessExited(p proc.Identity) bool { return p.Exited() }
func (fenceTarget) Kill(p proc.Identity) error         { return p.Kill() }
func (fenceTarget) ProbeTCP(ctx context.Context, address string) error {
	return mysql.ProbeTCP(ctx, address)
}

// buildFence builds this node's two parts in the primary lease, which a quorum must keep renewing for the primary to
// stay writable. The holder renews the lease while this node is the primary, and fences mysqld if it cannot. The voter
// answers the primary's renewals. buildFence also saves the settings for the separate fence process, which takes over
// if the sidecar fails.
func (s *Sidecar) buildFence() error {
	standby := fence.StandbyConfig{
		Cluster:      s.cfg.Cluster.Name,
		Node:         s.cfg.Node.Name,
		CA:           s.cfg.Cluster.TLS.CA,
		Cert:         s.cfg.Cluster.TLS.Cert,
		Key:          s.cfg.Cluster.TLS.Key,
		Socket:       s.cfg.MySQL.Socket,
		User:         s.cfg.MySQL.User,
		PasswordFile: s.cfg.MySQL.PasswordFile,
		VirtualIP:    s.cfg.Node.VirtualIP,
	}
	if s.cfg.MySQL.Service.Kind == config.ServiceSystemd {
		standby.Unit = s.cfg.MySQL.Service.Unit
	}
	files := fence.FileStore{Dir: s.cfg.StateDir, StandbyConfig: standby}
	if err := files.UpdateStandbyConfig(); err != nil {
		s.opts.Logger.Warn("the fence process keeps its previous settings", "error", err)
	}
	store := fence.NewBoundedStore(files)
	s.onStop("writes of the primary lease", func() error { store.Wait(); return nil })

	s.skippedAcks = &fence.SkippedAcks{Store: files, ReadCounters: s.server.CommitCounters}
	s.leaseHolder = fence.NewLeaseHolder(fence.Options{
		Node:        fenceTarget{Server: s.server, Client: s.peerPort.Client(), lastObservation: s.latest.Observation, cluster: s.gossip},
		Store:       store,
		DrainMark:   store,
		SkippedAcks: s.skippedAcks,
		Clock:       retry.SinceBoot,
		OnFenced:    s.latest.TriggerProbe,
		Logger:      s.opts.Logger,
	})
	s.leaseVoter = fence.NewLeaseVoter(s.raft.Primary)
	return nil
}

// runLeaseVoter runs the component that votes on renewals of the primary lease, until ctx is cancelled. Whenever the
// primary has stopped renewing its lease, that component probes the primary's mysqld with s.primaryProbe.
func (s *Sidecar) runLeaseVoter(ctx context.Context) error {
	return s.leaseVoter.Run(ctx, s.cfg.Node.Name, s.primaryProbe.Probe)
}

// certificateExpiryMargin is how long before certificates expire the primary gives up its lease, which turns automatic
// failover off. After the expiry no quorum could record that change or renew the lease, so certificates that nobody
// replaced would cause a healthy primary to be fenced.
const certificateExpiryMargin = 20 * time.Minute

// nodesWithExpiringCertificates returns the comma-separated names of the nodes whose certificates are about to expire.
// It returns "" if this node can still reach a quorum after they have expired. That is so if those nodes are fewer than
// half of the members, and this node is not among them.
func (s *Sidecar) nodesWithExpiringCertificates(ctx context.Context) string {
	members := s.raft.State().Members
	expiring := s.peerPort.ExpiringBefore(ctx, members, time.Now().Add(certificateExpiryMargin))
	keepsQuorum := 2*len(expiring) < len(members) && !slices.Contains(expiring, s.cfg.Node.Name)
	if keepsQuorum {
		return ""
	}
	return strings.Join(expiring, ", ")
}

// limitingCertificateKind returns which certificate must be replaced to postpone the expiry: the CA's or the node's.
func limitingCertificateKind(expiry state.CertificateExpiry) admin.CertificateKind {
	if expiry.LimitedByCA() {
		return admin.CACertificate
	}
	return admin.NodeCertificate
}

// autoFailoverDelay returns the delay before an automatic failover, or 0 if there will be none. If automatic failover
// is configured but cannot take place, the second result says why.
func (s *Sidecar) autoFailoverDelay(ctx context.Context) (after time.Duration, inactive state.Condition) {
	policy := s.currentConfig().Policy
	switch {
	case policy.Failover != config.FailoverAuto:
		return 0, state.Condition{}
	case policy.Mode == config.ModeObserve:
		return 0, state.Condition{
			ID:         state.FailoverInactive,
			Object:     "policy.mode is observe",
			CustomHint: "run `resilver config set policy.mode=heal` on any node",
		}
	}

	if nodes := s.expiringCertsCache.get(ctx, s.nodesWithExpiringCertificates); nodes != "" {
		return 0, state.Condition{
			ID:         state.FailoverInactive,
			Object:     "the certificates of " + nodes + " have expired or are about to expire",
			CustomHint: s.certificateRenewal().Fix(limitingCertificateKind(s.peerPort.Expiry()), nodes),
		}
	}
	return policy.FailoverAfter, state.Condition{}
}

// RunFenceStandby runs the standby fence process until ctx is cancelled. That process takes over the primary lease
// while the sidecar that owns stateDir is dead or frozen: it renews the lease, and fences mysqld if it cannot. It stays
// idle, and reads no other file, until the sidecar has saved a configuration for it in stateDir.
func RunFenceStandby(ctx context.Context, stateDir string, log *slog.Logger) error {
	store := fence.FileStore{Dir: stateDir}
	release, err := store.AcquireStandbyLock()
	if err != nil {
		return err
	}
	defer func() { _ = release() }()
	bounded := fence.NewBoundedStore(store)
	defer bounded.Wait()

	lastLogged := ""
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		cfg, found := store.LoadStandbyConfig()
		if !found {
			continue
		}
		err := runStandby(ctx, store, bounded, cfg, log)
		if err != nil && quote.Changed(&lastLogged, err.Error()) {
			log.Error("the fence process is not working; it cannot take over if the sidecar fails", "error", err)
		}
	}
	return nil
}

// StartFenceStandby runs [RunFenceStandby] in a goroutine, and retries if that fails. The goroutine takes over the
// primary lease whenever the sidecar is dead or frozen. The caller is a process that supervises mysqld. The goroutine
// runs until stop is called. It ignores the cancellation of ctx, because mysqld still runs for a while after that.
func StartFenceStandby(ctx context.Context, stateDir string, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))

	var tasks sync.WaitGroup
	tasks.Go(func() {
		lastLogged := ""
		for ctx.Err() == nil {
			err := RunFenceStandby(ctx, stateDir, log)
			if err != nil && quote.Changed(&lastLogged, err.Error()) {
				log.Warn("cannot run the built-in fence process", "error", err)
			}
			_ = retry.Wait(ctx, 5*time.Second)
		}
	})

	return func() {
		cancel()
		tasks.Wait()
	}
}

// runStandby does the work of the standby fence process with the settings in cfg. Whenever the sidecar is dead or
// frozen, it takes over the primary lease and the virtual IP. It returns when ctx is cancelled, or when the sidecar has
// saved different settings. It also returns when the saved settings have been removed and no lease is active.
func runStandby(
	ctx context.Context, store fence.FileStore, bounded *fence.BoundedStore, cfg fence.StandbyConfig, log *slog.Logger,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	peers, err := peer.NewStandaloneClient(ctx, peer.Options{
		Cluster:  cfg.Cluster,
		Node:     cfg.Node,
		CAFile:   cfg.CA,
		CertFile: cfg.Cert,
		KeyFile:  cfg.Key,
		Logger:   log,
	})
	if err != nil {
		return err
	}
	server, err := openServerFromStandbyConfig(store, cfg, log)
	if err != nil {
		return err
	}

	holder := fence.NewLeaseHolder(fence.Options{
		Standby:     true,
		Node:        fenceTarget{Server: server, Client: peers},
		Store:       bounded,
		DrainMark:   bounded,
		SkippedAcks: &fence.SkippedAcks{Store: store, ReadCounters: server.CommitCounters},
		Clock:       retry.SinceBoot,
		OnFenced:    func() {},
		Logger:      log,
	})
	done := make(chan error, 1)
	go func() { done <- holder.Run(ctx) }()

	var tasks sync.WaitGroup
	defer tasks.Wait()
	if cfg.VirtualIP != "" {
		tasks.Go(func() { runStandbyVirtualIP(ctx, cfg.VirtualIP, holder, log) })
	}

	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		latest, found := store.LoadStandbyConfig()
		changed := found && latest != cfg
		noLongerNeeded := !found && holder.ActiveLease() == nil
		if changed || noLongerNeeded {
			break
		}
	}
	cancel()
	return errors.Join(<-done, server.Disconnect())
}

// openServerFromStandbyConfig returns a client for the local mysqld. It uses the connection settings in cfg, which the
// sidecar has saved for the standby fence process.
func openServerFromStandbyConfig(store fence.FileStore, cfg fence.StandbyConfig, log *slog.Logger) (*mysql.Server, error) {
	opts := mysql.Options{
		Socket:  cfg.Socket,
		User:    cfg.User,
		Timeout: time.Second,
		Logger:  log,
		Passwords: func() []secret.Secret {
			// An unreadable file is not fatal: if the login fails, fencing kills mysqld instead.
			password, _ := readSecretFile(cfg.PasswordFile)
			return []secret.Secret{password}
		},
	}

	if cfg.Unit != "" {
		unit, err := service.NewSystemd(service.SystemdOptions{
			Unit:     cfg.Unit,
			HoldFile: service.HoldPath(store.Dir),
			Logger:   log,
		})
		if err != nil {
			return nil, err
		}
		opts.MayConnect = func(ctx context.Context) error { return service.MayConnect(ctx, unit) }
	}
	return mysql.Open(opts)
}

// beforeStopTimeout is the longest that PrepareMysqldStop delays a stop.
const beforeStopTimeout = 3 * time.Second

// PrepareMysqldStop disconnects the clients of a semi-sync primary before mysqld shuts down, or kills mysqld if commits
// already wait for a replica. Otherwise the shutdown would send clients an OK for commits that no replica has. It does
// nothing unless this node holds the primary lease. It only logs failures: the stop goes on regardless.
func PrepareMysqldStop(stateDir string, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), beforeStopTimeout)
	defer cancel()

	// Use a goroutine so that the timeout also applies if the disk of stateDir hangs.
	done := make(chan error, 1)
	go func() { done <- disconnectClientsOrKill(ctx, fence.FileStore{Dir: stateDir}, log) }()

	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		log.Warn("could not prepare mysqld for its shutdown; commits that wait for a replica may be acknowledged", "error", err)
	}
}

// disconnectClientsOrKill prepares the local mysqld for a shutdown, so that no client gets an OK for a commit that no
// replica has. It disconnects the clients, and records in store that it has done so. If commits are already waiting
// for a replica, it does that by killing mysqld. It does nothing unless a running mysqld on this node has the primary
// lease.
func disconnectClientsOrKill(ctx context.Context, store fence.FileStore, log *slog.Logger) error {
	lease, err := store.LoadLeaseConfig()
	cfg, found := store.LoadStandbyConfig()
	if lease == nil || !found || lease.Process.Exited() {
		return err
	}

	// Skip the systemd check. The unit is stopping, but mysqld still runs, so connecting cannot socket-activate it.
	cfg.Unit = ""
	server, err := openServerFromStandbyConfig(store, cfg, log)
	if err != nil {
		return err
	}
	defer func() { _ = server.Disconnect() }()

	err = server.PrepareShutdown(ctx, func() error {
		log.Info("set offline_mode and disconnected clients before stopping mysqld")
		return store.MarkDrained(lease.Process)
	})
	if errors.Is(err, mysql.ErrCommitsWait) {
		log.Warn("killing mysqld because commits are waiting for a replica; a shutdown would acknowledge them, or hang", "pid", lease.Process.PID)
		if err := lease.Process.Kill(); err != nil {
			return err
		}
		return store.MarkDrained(lease.Process) // the kill has disconnected the clients without an OK
	}
	return err
}
