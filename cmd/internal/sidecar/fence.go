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
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// fenceTarget is a node as those reach it who hold the primary's lease.
type fenceTarget struct {
	*mysql.Server
	*peer.Client
	// lastObservation is a look that was made anyway; nil: there are none.
	lastObservation func() state.Observation
}

// maxFenceObservationAge is how old such a look may be.
const maxFenceObservationAge = 1200 * time.Millisecond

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

// buildFence builds this node's part in the primary's lease, as the primary and as a witness.
func (s *Sidecar) buildFence() error {
	c, m := s.cfg.Cluster, s.cfg.MySQL
	access := fence.StandbyConfig{Cluster: c.Name, Node: s.cfg.Node.Name, CA: c.TLS.CA, Cert: c.TLS.Cert, Key: c.TLS.Key, Socket: m.Socket, User: m.User, PasswordFile: m.PasswordFile}
	if m.Service.Kind == config.ServiceSystemd {
		access.Unit = m.Service.Unit
	}
	files := fence.FileStore{Dir: s.cfg.StateDir, StandbyConfig: access}
	s.holder = fence.NewLeaseHolder(fence.Options{Node: fenceTarget{s.server, s.port.Client(), s.lastObservation}, Store: files, Drained: files.Drained,
		Clock: retry.SinceBoot, OnFenced: func() { s.loop.TriggerProbe() }, Logger: s.o.Logger})
	s.leaseVoter = fence.NewLeaseVoter(s.leases.Primary)
	return nil
}

func (s *Sidecar) handleLeaseRenewal(caller string, r model.LeaseRenewal) (string, error) {
	return s.cfg.Node.Name, s.leaseVoter.Renew(caller, r)
}

func (s *Sidecar) runLeaseVoter(ctx context.Context) error {
	return s.leaseVoter.Run(ctx, s.cfg.Node.Name, func(ctx context.Context, node string) bool {
		return mysql.ProbeTCP(ctx, s.gossip.View().Nodes[node].SQLAddress) == nil
	})
}

// certificateExpiryMargin is how long before certificates end the primary gives its lease up. Later no majority
// could record that, and a date that nobody has minded would close it.
const certificateExpiryMargin = 20 * time.Minute

// expiringCertificates names the nodes whose certificates will leave this one without a majority soon.
func (s *Sidecar) expiringCertificates(ctx context.Context) string {
	members := s.leases.State().Members
	ending := s.port.ExpiringBefore(ctx, members, time.Now().Add(certificateExpiryMargin))
	if 2*len(ending) < len(members) && !slices.Contains(ending, s.cfg.Node.Name) {
		return ""
	}
	return strings.Join(ending, ", ")
}

func (s *Sidecar) autoFailover(ctx context.Context) (after time.Duration, unless state.Condition) {
	p := s.currentConfig().Policy
	switch {
	case p.Failover != config.FailoverAuto:
		return 0, state.Condition{}
	case p.Mode == config.ModeObserve:
		return 0, state.Condition{ID: state.FailoverInactive, Object: "policy.mode is observe", CustomHint: "run `resilver config set policy.mode=heal` on any node"}
	}
	if nodes := s.expiringCertsCache.get(ctx, s.expiringCertificates); nodes != "" {
		renew := "run `resilver setup --cluster " + quote.Shell(s.cfg.Cluster.Name) + " --renew` on the host that has the CA directory, and install the new bundles"
		return 0, state.Condition{ID: state.FailoverInactive, Object: "the certificates of " + nodes + " have expired or are about to expire", CustomHint: renew}
	}
	return p.FailoverAfter, state.Condition{}
}

// RunStandby holds the primary's lease for the sidecar of a state_dir while that is dead or frozen, until ctx
// ends. It does nothing, and reads nothing else, until that sidecar has left orders.
func RunStandby(ctx context.Context, stateDir string, log *slog.Logger) error {
	files := fence.FileStore{Dir: stateDir}
	release, err := files.AcquireStandbyLock()
	if err != nil {
		return err
	}
	defer func() { _ = release() }()
	for said := ""; retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil; {
		if access, given := files.LoadStandbyConfig(); given {
			if err := runStandby(ctx, files, access, log); err != nil && quote.News(&said, err.Error()) {
				log.Error("the fence process is not working; it cannot take over if the sidecar fails", "error", err)
			}
		}
	}
	return nil
}

// StartStandby is RunStandby in a process that supervises the server. It outlasts ctx, as that server does,
// until end is called.
func StartStandby(ctx context.Context, stateDir string, log *slog.Logger) (end func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var runs sync.WaitGroup
	runs.Go(func() {
		for said := ""; ctx.Err() == nil; _ = retry.Wait(ctx, 5*time.Second) {
			if err := RunStandby(ctx, stateDir, log); err != nil && quote.News(&said, err.Error()) {
				log.Warn("cannot run the built-in fence process", "error", err)
			}
		}
	})
	return func() { cancel(); runs.Wait() }
}

// runStandby ends where the orders do, or name another way to server and nodes.
func runStandby(ctx context.Context, files fence.FileStore, a fence.StandbyConfig, log *slog.Logger) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	peers, err := peer.Dial(ctx, peer.Options{Cluster: a.Cluster, Node: a.Node, CAFile: a.CA, CertFile: a.Cert, KeyFile: a.Key, Logger: log})
	if err != nil {
		return err
	}
	server, err := openRecordedServer(files, a, log)
	if err != nil {
		return err
	}
	holder := fence.NewLeaseHolder(fence.Options{Standby: true, Node: fenceTarget{Server: server, Client: peers}, Store: files, Drained: files.Drained,
		Clock: retry.SinceBoot, OnFenced: func() {}, Logger: log})
	ended := make(chan error, 1)
	go func() { ended <- holder.Run(ctx) }()
	for same := true; same && retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil; {
		now, given := files.LoadStandbyConfig()
		same = given && now == a || !given && holder.ActiveLease() != nil
	}
	cancel()
	return errors.Join(<-ended, server.Disconnect())
}

// openRecordedServer reaches the server as the sidecar has recorded it with the lease.
func openRecordedServer(files fence.FileStore, a fence.StandbyConfig, log *slog.Logger) (*mysql.Server, error) {
	o := mysql.Options{Socket: a.Socket, User: a.User, Timeout: time.Second, Logger: log, Passwords: func() []secret.Secret {
		password, _ := readSecretFile(a.PasswordFile) // a server that refuses it is killed instead of closed
		return []secret.Secret{password}
	}}
	if a.Unit != "" {
		unit, err := service.NewSystemd(service.SystemdOptions{Unit: a.Unit, HoldFile: service.HoldPath(files.Dir), Logger: log})
		if err != nil {
			return nil, err
		}
		o.MayConnect = func(ctx context.Context) error { return service.MayConnect(ctx, unit) }
	}
	return mysql.Open(o)
}

// beforeStopTimeout is the longest that BeforeStop delays a stop.
const beforeStopTimeout = 3 * time.Second

// BeforeStop keeps the shutdown of a semi-sync primary from sending an OK for commits that no replica
// has. It does nothing on a node that holds no lease. It only logs failures: the stop goes on regardless.
func BeforeStop(stateDir string, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), beforeStopTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- beforeStop(ctx, fence.FileStore{Dir: stateDir}, log) }() // its disk may hang
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		log.Warn("could not disconnect clients before stopping mysqld; commits that wait for a replica may be acknowledged", "error", err)
	}
}

func beforeStop(ctx context.Context, files fence.FileStore, log *slog.Logger) error {
	orders, err := files.LoadLeaseConfig()
	access, given := files.LoadStandbyConfig()
	if orders == nil || !given || orders.Process.Exited() {
		return err
	}
	access.Unit = "" // it is already stopping, but its process runs, so a connection starts no server
	server, err := openRecordedServer(files, access, log)
	if err != nil {
		return err
	}
	defer func() { _ = server.Disconnect() }()
	drained, err := server.PrepareShutdown(ctx)
	switch {
	case errors.Is(err, mysql.ErrCommitsWait):
		log.Warn("killing mysqld because a shutdown would acknowledge commits that no replica has", "pid", orders.Process.PID)
		return orders.Process.Kill()
	case drained:
		log.Info("set offline_mode and disconnected clients before stopping mysqld")
		return files.MarkDrained(orders.Process)
	}
	return err
}
