// Package standby is the standby fence process, which enforces the primary lease while the sidecar is dead or frozen,
// and the last step before a stop of mysqld (stop.go). Both work from the files that the sidecar has saved, and need
// neither its configuration nor Raft. Package fence holds the rules of the lease.
package standby

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/gossip/peer"
	"resilver/healing/node/service"
	"resilver/healing/topology/fence"
	"resilver/healing/topology/vip"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// ConfigOf returns the settings that the sidecar saves for the standby fence process.
func ConfigOf(cfg *config.Config) fence.StandbyConfig {
	standby := fence.StandbyConfig{
		Cluster:      cfg.Cluster.Name,
		Node:         cfg.Node.Name,
		CA:           cfg.Cluster.TLS.CA,
		Cert:         cfg.Cluster.TLS.Cert,
		Key:          cfg.Cluster.TLS.Key,
		Socket:       cfg.MySQL.Socket,
		User:         cfg.MySQL.User,
		PasswordFile: cfg.MySQL.PasswordFile,
		VirtualIP:    cfg.Node.VirtualIP,
	}
	if cfg.MySQL.Service.Kind == config.ServiceSystemd {
		standby.Unit = cfg.MySQL.Service.Unit
	}
	return standby
}

// Run runs the standby fence process until ctx is cancelled. That process takes over the primary lease
// while the sidecar that owns stateDir is dead or frozen: it renews the lease, and fences mysqld if it cannot. It stays
// idle, and reads no other file, until the sidecar has saved a configuration for it in stateDir.
func Run(ctx context.Context, stateDir string, log *slog.Logger) error {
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
		err := runWith(ctx, store, bounded, cfg, log)
		if err != nil && quote.Changed(&lastLogged, err.Error()) {
			log.Error("the fence process is not working; it cannot take over if the sidecar fails", "error", err)
		}
	}
	return nil
}

// Start runs [Run] in a goroutine, and retries if that fails. The goroutine takes over the
// primary lease whenever the sidecar is dead or frozen. The caller is a process that supervises mysqld. The goroutine
// runs until stop is called. It ignores the cancellation of ctx, because mysqld still runs for a while after that.
func Start(ctx context.Context, stateDir string, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))

	var tasks sync.WaitGroup
	tasks.Go(func() {
		lastLogged := ""
		for ctx.Err() == nil {
			err := Run(ctx, stateDir, log)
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

// runWith does the work of the standby fence process with the settings in cfg. Whenever the sidecar is dead or
// frozen, it takes over the primary lease and the virtual IP. It returns when ctx is cancelled, or when the sidecar has
// saved different settings. It also returns when the saved settings have been removed and no lease is active.
func runWith(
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
	server, err := openServer(store, cfg, log)
	if err != nil {
		return err
	}

	holder := fence.NewLeaseHolder(fence.Options{
		Standby:     true,
		Node:        Target{Server: server, Client: peers},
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
		tasks.Go(func() { runVirtualIP(ctx, cfg.VirtualIP, holder, log) })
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

// openServer returns a client for the local mysqld. It uses the connection settings in cfg, which the
// sidecar has saved for the standby fence process.
func openServer(store fence.FileStore, cfg fence.StandbyConfig, log *slog.Logger) (*mysql.Server, error) {
	opts := mysql.Options{
		Socket:  cfg.Socket,
		User:    cfg.User,
		Timeout: time.Second,
		Logger:  log,
		Passwords: func() []secret.Secret {
			// An unreadable file is not fatal: if the login fails, fencing kills mysqld instead.
			password, _ := secret.FromFile(cfg.PasswordFile)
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

// runVirtualIP manages the virtual IP in the standby fence process, until ctx is cancelled. It acts only while
// that process has taken over the primary lease from a dead or frozen sidecar. The address has a limited lifetime on
// the network interface. This function extends that lifetime while the lease lasts, and otherwise removes the address.
// It never adds the address, because only the sidecar knows whether this node is the writable primary.
func runVirtualIP(ctx context.Context, setting string, holder *fence.LeaseHolder, log *slog.Logger) {
	configured, err := config.ParseVirtualIP(setting)
	if err != nil {
		log.Error("the fence process cannot renew the virtual IP", "error", err)
		return
	}

	manager := vip.NewManager(vip.Options{
		Address: vip.Host{VirtualIP: configured},
		Role:    func() vip.Role { return vip.Role{WritablePrimary: state.NotKnown} },
		Lease:   holder.WritableFor,
		Logger:  log.With("address", configured.Addr),
	})
	for retry.Wait(ctx, retry.UntilNextTick(vip.SyncInterval)) == nil {
		if holder.StandsIn() {
			manager.Sync()
		}
	}
}
