package sidecar

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"resilver/config"
	"resilver/config/secret"
	"resilver/gossip"
	"resilver/gossip/consensus"
	"resilver/gossip/peer"
	"resilver/healing/topology/fence"
	"resilver/healing/topology/role"
	"resilver/watchdog/admin"
	"resilver/watchdog/drain"
	"resilver/watchdog/events"
	"resilver/watchdog/model"
	"resilver/watchdog/notify"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
	"resilver/watchdog/web"
)

// member is what a sidecar and an arbiter have in common: the node's part in the cluster, without a server.
type member struct {
	cfg  *config.Config // as in the file; see currentConfig for the keys that can change
	opts Options

	settings      *settings
	secretsDigest [sha256.Size]byte
	peerPort      *peer.Port
	gossip        *gossip.Gossip
	raft          *consensus.Node
	leaseVoter    *fence.LeaseVoter
	events        *events.Log
	webhook       *notify.Webhook  // nil without notify.webhook_file
	notifier      *notify.Notifier // likewise
	nodeMetrics   *memberMetrics
	drain         drain.Coordinator // an arbiter never announces one
	procLimiter   procLimiter
	startedAt     time.Time // when it began to serve

	// localSettings returns the policy in effect on this node. It is nil on an arbiter, which applies none.
	localSettings func(context.Context) (model.Settings, error)

	teardowns []teardown
}

// teardown is one thing to be stopped, by name.
type teardown struct {
	name string
	stop func() error
}

// build runs the steps in order, and stops what they have started if one fails.
func (s *member) build(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return errors.Join(err, s.stop())
		}
	}
	return nil
}

// lockTimeout allows for an earlier process that is about to exit.
const lockTimeout = 5 * time.Second

// lockStateDir creates the state directory and locks it until stop, against a second sidecar and `resilver finish`.
func (s *member) lockStateDir() error {
	if err := os.MkdirAll(s.cfg.StateDir, 0o700); err != nil {
		return fmt.Errorf("create state_dir: %w", err)
	}
	unlock, err := statedir.Lock(s.cfg.StateDir, lockTimeout)
	if err != nil {
		return err
	}
	s.onStop("lock on state_dir", unlock)
	return nil
}

// joinCluster starts to answer peers, and starts gossip and Raft.
func (s *member) joinCluster(ctx context.Context, handlers peer.Handlers) error {
	s.peerPort.Handle(handlers)
	if err := s.gossip.Start(ctx); err != nil {
		return fmt.Errorf("start gossip: %w", err)
	}
	s.onStop("gossip", func() error { s.gossip.Stop(); return nil })

	if err := s.raft.Start(ctx); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	s.onStop("raft", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return s.raft.Stop(ctx)
	})
	s.peerPort.SetMembership(s.raft) // only now does it know the members
	return nil
}

// listenAdmin opens the admin socket.
func (s *member) listenAdmin(api admin.Daemon) (*admin.Server, error) {
	a := s.cfg.Admin
	return admin.Listen(admin.Options{Socket: a.Socket, Readers: a.Readers, Writers: a.Writers, Daemon: api, Logger: s.opts.Logger})
}

// serveHTTP opens the HTTP port, if one is configured, and serves it in g. Requests wait until ready is closed, rather
// than being told that nothing is known yet.
func (s *member) serveHTTP(ctx context.Context, g *errgroup.Group, node web.Node, ready <-chan struct{}) {
	if s.cfg.HTTP.Listen == "" {
		return
	}
	port, err := web.Listen(web.Options{Listen: s.cfg.HTTP.Listen, Open: s.opts.Listen, Config: s.cfg.HTTP.WebConfig,
		Gatherer: s.nodeMetrics.registry, Node: node, Drain: &s.drain, Logger: s.opts.Logger})

	g.Go(func() error {
		if err != nil {
			return err
		}
		select {
		case <-ready:
		case <-ctx.Done():
		}
		return port.Serve(ctx)
	})
}

// exportClusterMetrics updates the metrics that describe the cluster rather than a server.
func (s *member) exportClusterMetrics() {
	s.nodeMetrics.setIsolation(s.isolation())
	s.nodeMetrics.setCertificateExpiry(s.peerPort.Expiry())
	s.nodeMetrics.setExpectedNodes(s.expectedNodeCount())
	s.nodeMetrics.setLastFailover(s.raft.State().Failovers)
}

func (s *member) buildPeerPort() error {
	c := s.cfg.Cluster
	if !c.TLS.Configured() {
		return errors.New("cluster.tls specifies no certificates: create them with `resilver certs init` and `resilver certs issue`")
	}
	port, err := peer.Listen(peer.Options{
		Address: net.JoinHostPort(c.Bind, strconv.Itoa(c.PeerPort)), Advertise: s.peerAddress(),
		Cluster: c.Name, Node: s.cfg.Node.Name, Arbiter: s.cfg.Node.Arbiter, CAFile: c.TLS.CA, CertFile: c.TLS.Cert, KeyFile: c.TLS.Key,
		Nodes: s.peerAddresses, DownSince: s.downSince, Streaming: s.procLimiter.useAllCores, Logger: s.opts.Logger,
	})
	if err != nil {
		return err
	}
	s.peerPort = port
	s.onStop("peer port", port.Close)
	return nil
}

// peerAddress returns the address of this node's peer port, as other nodes connect to it.
func (s *member) peerAddress() string {
	return net.JoinHostPort(s.advertisedHost(), strconv.Itoa(s.cfg.Cluster.PeerPort))
}

// advertisedHost returns the host that other nodes connect to: cluster.advertise, else cluster.bind, else the node's name.
func (s *member) advertisedHost() string {
	c := s.cfg.Cluster
	if c.Advertise != "" {
		return c.Advertise
	}
	if ip := net.ParseIP(c.Bind); ip == nil || !ip.IsUnspecified() {
		return c.Bind
	}
	return s.cfg.Node.Name
}

func (s *member) peerAddresses() map[string]string {
	out := map[string]string{}
	if s.gossip == nil {
		return out
	}
	for _, m := range s.gossip.Members() {
		if m.Alive && m.PeerAddress != "" {
			out[m.Name] = m.PeerAddress
		}
	}
	return out
}

// downSince returns when gossip lost contact with a node. It is zero if the node is alive or was never seen.
func (s *member) downSince(node string) state.Stamp {
	if s.gossip == nil {
		return state.Stamp{}
	}
	return s.gossip.View().Member(node).GoneSince
}

// isolation describes how this node is partitioned from the cluster, or returns nil if it is not.
func (s *member) isolation() *model.Isolation {
	return model.IsolationOf(s.gossip.View(), s.raft.State(), time.Now())
}

func (s *member) buildRaft() error {
	discovery := &role.Discovery{
		View:         func() state.View { return s.gossip.View() }, // gossip is built later
		MaxReportAge: s.maxReportAge(),
	}

	if s.cfg.Node.Arbiter {
		discovery.HandOver = s.yieldLeadership
	}

	node, err := consensus.New(consensus.Options{
		Name: s.cfg.Node.Name, Arbiter: s.cfg.Node.Arbiter, Cluster: s.cfg.Cluster.Name, StateDir: s.raftDir(), Join: s.cfg.Cluster.Join,
		Stream: s.peerPort.Raft(), PeerAddress: s.peerAddress(), TTL: s.cfg.Lease.TTL, CriticalMax: s.cfg.Lease.CriticalMax,
		Members: s.raftMembers, NextPrimary: discovery.NextPrimary, Call: s.peerPort.Client().Call, Logger: s.opts.Logger, Registerer: s.nodeMetrics.registerer,
	})
	if err != nil {
		return fmt.Errorf("raft: %w", err)
	}
	s.raft = node
	s.nodeMetrics.setExpectedNodes(len(s.cfg.Cluster.Join))
	s.nodeMetrics.setLeaseHeld(func() bool {
		return node.State().LeaseOf(s.cfg.Node.Name) != nil
	})
	return nil
}

// yieldLeadership starts a transfer of the Raft leadership. The caller repeats it while it is still the leader.
func (s *member) yieldLeadership() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := s.raft.YieldLeadership(ctx); err != nil {
		s.opts.Logger.Debug("the Raft leadership is not transferred yet", "error", err)
	}
}

// raftMembers converts gossip's member list for package consensus.
func (s *member) raftMembers() []consensus.Member {
	if s.gossip == nil {
		return nil
	}
	view := s.gossip.View()
	var out []consensus.Member
	for _, m := range s.gossip.Members() {
		n := view.Nodes[m.Name]
		out = append(out, consensus.Member{Name: m.Name, GossipAddress: m.GossipAddress, PeerAddress: m.PeerAddress, RaftID: m.RaftID,
			Alive: m.Alive, Healthy: m.Arbiter || n.Reachable && n.Progress == nil})
	}
	return out
}

func (s *member) buildGossip() error {
	c := s.cfg.Cluster
	var keys [][]byte
	if c.GossipKeyFile != "" {
		text, err := secret.FromFile(c.GossipKeyFile)
		if err != nil {
			return err
		}
		if keys, err = gossip.ParseKeys([]byte(text.Reveal())); err != nil {
			return err
		}
	}
	changes := func() (out []gossip.KeyChange) {
		for _, c := range s.raft.GossipKeys() {
			parsed, err := gossip.ParseKeys([]byte(c.Key))
			if err != nil {
				s.opts.Logger.Error("cannot read a gossip key from the cluster state", "error", err)
				continue
			}
			out = append(out, gossip.KeyChange{Key: parsed[0], From: c.From})
		}
		return out
	}
	g, err := gossip.New(gossip.Options{
		KeyChanges: changes, Removed: s.raft.RemovedNodes, Primary: s.raft.Primary, Certificates: s.peerPort.Expiry,
		Name: s.cfg.Node.Name, Cluster: c.Name, Bind: c.Bind, Advertise: s.advertisedHost(), Port: c.GossipPort, Keys: keys, Join: c.Join,
		PeerAddress: s.peerAddress(), RaftID: s.raft.RaftID(), Version: s.opts.Version, Arbiter: s.cfg.Node.Arbiter,
		Logger: s.opts.Logger, Registerer: s.nodeMetrics.registerer,
	})
	s.gossip = g
	return err
}

// maxReportAge is the age at which a node's report is outdated: a few probe intervals plus gossip's delay.
func (s *member) maxReportAge() time.Duration { return 3*s.cfg.Probe.Interval + 5*time.Second }

// roleOf returns a data node's replication role, according to this node's view.
func (s *member) roleOf(node string) state.RoleVerdict {
	return state.RoleOf(s.gossip.View(), node, s.maxReportAge())
}

// currentConfig returns the configuration file merged with the cluster-wide settings.
func (s *member) currentConfig() *config.Config {
	c, _ := s.settings.current()
	return c
}

// handleLeaseRenewal votes on a request to renew the primary lease, and returns this node's name as the voter.
func (s *member) handleLeaseRenewal(caller string, r model.LeaseRenewal) (string, error) {
	return s.cfg.Node.Name, s.leaseVoter.Renew(caller, r)
}

func (s *member) onStop(name string, stop func() error) {
	s.teardowns = append(s.teardowns, teardown{name, stop})
}

// stop stops all components in reverse order.
func (s *member) stop() error {
	var errs []error
	for i := len(s.teardowns) - 1; i >= 0; i-- {
		t := s.teardowns[i]
		if err := t.stop(); err != nil {
			errs = append(errs, fmt.Errorf("stop %s: %w", t.name, err))
		}
	}
	s.teardowns = nil
	return errors.Join(errs...)
}

func (s *member) raftDir() string { return filepath.Join(s.cfg.StateDir, "raft") }
