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

	"resilver/cmd/internal/liveconfig"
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

	files         *statedir.Dir
	settings      *liveconfig.Settings
	secretsDigest [sha256.Size]byte // of the secret files at the start; see Reload
	directory     *gossip.Directory
	peerPort      *peer.Port
	gossip        *gossip.Gossip
	raft          *consensus.Node
	leaseVoter    *fence.LeaseVoter
	events        *events.Log
	webhook       *notify.Webhook  // nil without notify.webhook_file
	notifier      *notify.Notifier // nil without notify.webhook_file
	nodeMetrics   *memberMetrics
	drain         drain.Coordinator // announces a switchover to load balancers; idle on an arbiter
	procLimiter   procLimiter
	startedAt     time.Time // when it began to serve

	// localSettings returns the policy in effect on this node. It is nil on an arbiter, which applies none.
	localSettings func(context.Context) (model.Settings, error)

	teardowns []teardown
}

// teardown stops one component. Its name appears in the error if that fails.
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

// lockTimeout is how long to wait for the lock on state_dir, which an earlier process that is about to exit may still
// hold.
const lockTimeout = 5 * time.Second

// lockStateDir creates the state directory and locks it until stop is called. The lock keeps out a second sidecar and
// `resilver finish`. Queued writes end before the directory is unlocked.
func (s *member) lockStateDir() error {
	if err := os.MkdirAll(s.cfg.StateDir, 0o700); err != nil {
		return fmt.Errorf("create state_dir: %w", err)
	}
	unlock, err := statedir.Lock(s.cfg.StateDir, lockTimeout)
	if err != nil {
		return err
	}
	s.onStop("lock on state_dir", unlock)

	files := &statedir.Dir{Path: s.cfg.StateDir, Logger: s.opts.Logger}
	s.onStop("writes of state files", func() error { files.Wait(); return nil })
	s.files = files
	return nil
}

// joinCluster starts to answer peers, and starts gossip and Raft.
func (s *member) joinCluster(ctx context.Context, handlers peer.Handlers) error {
	s.peerPort.Handle(handlers)
	if err := s.gossip.Start(ctx); err != nil {
		return fmt.Errorf("start gossip: %w", err)
	}
	s.onStop("gossip", func() error { s.gossip.Stop(); return nil })

	discovery := &role.Discovery{View: s.gossip.View, MaxReportAge: s.maxReportAge()}
	if s.cfg.Node.Arbiter {
		discovery.HandOver = s.yieldLeadership // lets an arbiter pass the Raft leadership to a data node
	}
	if err := s.raft.Start(ctx, discovery.NextPrimary); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	s.onStop("raft", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return s.raft.Stop(ctx)
	})
	s.peerPort.SetMembership(s.raft) // Raft knows the members only once it has started
	return nil
}

// listenAdmin opens the admin socket.
func (s *member) listenAdmin(api admin.Daemon) (*admin.Server, error) {
	cfg := s.cfg.Admin
	return admin.Listen(admin.Options{
		Socket:        cfg.Socket,
		Readers:       cfg.Readers,
		Writers:       cfg.Writers,
		Daemon:        api,
		Logger:        s.opts.Logger,
		AwaitElection: s.raft.AwaitElection,
	})
}

// serveHTTP opens the HTTP port, if one is configured, and serves it in a goroutine of the group g. Serving begins once
// the channel ready is closed. Earlier requests wait, so that they are not told that the node's state is unknown.
func (s *member) serveHTTP(ctx context.Context, g *errgroup.Group, node web.Node, ready <-chan struct{}) {
	if s.cfg.HTTP.Listen == "" {
		return
	}
	port, err := web.Listen(web.Options{
		Listen:   s.cfg.HTTP.Listen,
		Open:     s.opts.Listen,
		Config:   s.cfg.HTTP.WebConfig,
		Gatherer: s.nodeMetrics.registry,
		Node:     node,
		Drain:    &s.drain,
		Logger:   s.opts.Logger,
	})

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
	s.nodeMetrics.setExpectedNodes(s.roster().ExpectedCount())
	cluster := s.raft.State()
	s.nodeMetrics.setLastFailover(cluster.Failovers)
	s.nodeMetrics.backups.update(admin.NewBackupStatus(cluster, s.gossip.View(), s.maxReportAge(), time.Now()))
	s.nodeMetrics.archive.update(admin.NewArchiveStatus(cluster, time.Now()))
}

func (s *member) buildPeerPort() error {
	cluster := s.cfg.Cluster
	if !cluster.TLS.Configured() {
		return errors.New("cluster.tls specifies no certificates: create them with `resilver certs init` and `resilver certs issue`")
	}

	s.directory = gossip.NewDirectory(s.cfg.Node.Name, cluster.Name)
	port, err := peer.Listen(peer.Options{
		Address:       net.JoinHostPort(cluster.Bind, strconv.Itoa(cluster.PeerPort)),
		Advertise:     s.peerAddress(),
		Cluster:       cluster.Name,
		Node:          s.cfg.Node.Name,
		Arbiter:       s.cfg.Node.Arbiter,
		CAFile:        cluster.TLS.CA,
		CertFile:      cluster.TLS.Cert,
		KeyFile:       cluster.TLS.Key,
		Nodes:         s.directory.PeerAddresses,
		Resolve:       s.directory.ResolvePeerAddress,
		DownSince:     s.directory.DownSince,
		OnStreamStart: s.procLimiter.useAllCores,
		Logger:        s.opts.Logger,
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

// advertisedHost returns the host name or address that other nodes connect to. That is the value of the configuration
// key cluster.advertise, if set. Otherwise it is the value of cluster.bind. If cluster.bind is a wildcard address, it
// is the node's name.
func (s *member) advertisedHost() string {
	cluster := s.cfg.Cluster
	if cluster.Advertise != "" {
		return cluster.Advertise
	}
	if ip := net.ParseIP(cluster.Bind); ip == nil || !ip.IsUnspecified() {
		return cluster.Bind
	}
	return s.cfg.Node.Name
}

// isolation describes how this node is partitioned from the cluster, or returns nil if it is not.
func (s *member) isolation() *model.Isolation {
	return model.IsolationOf(s.gossip.View(), s.raft.State(), time.Now())
}

func (s *member) buildRaft() error {
	node, err := consensus.New(consensus.Options{
		Name:        s.cfg.Node.Name,
		Arbiter:     s.cfg.Node.Arbiter,
		Cluster:     s.cfg.Cluster.Name,
		StateDir:    s.raftDir(),
		Join:        s.cfg.Cluster.Join,
		Stream:      s.peerPort.Raft(),
		PeerAddress: s.peerAddress(),
		TTL:         s.cfg.Lease.TTL,
		CriticalMax: s.cfg.Lease.CriticalMax,
		Members:     s.raftMembers,
		Call:        s.peerPort.Client().CallConsensus,
		Logger:      s.opts.Logger,
		Registerer:  s.nodeMetrics.registerer,
	})
	if err != nil {
		return fmt.Errorf("raft: %w", err)
	}
	s.raft = node
	s.nodeMetrics.setExpectedNodes(len(s.cfg.Cluster.Join))
	s.nodeMetrics.registerLeaseHeld(func() bool {
		return node.State().LeaseOf(s.cfg.Node.Name) != nil
	})
	return nil
}

// yieldLeadership tries for one second to transfer the Raft leadership to another node, and only logs a failure. The
// caller tries again for as long as this node is the leader.
func (s *member) yieldLeadership() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := s.raft.YieldLeadership(ctx); err != nil {
		s.opts.Logger.Debug("the Raft leadership is not transferred yet", "error", err)
	}
}

// raftMembers converts gossip's member list for package consensus.
func (s *member) raftMembers() []consensus.Member {
	idle := s.directory.Idle()
	var members []consensus.Member
	for _, m := range s.directory.Members() {
		members = append(members, consensus.Member{
			Name:          m.Name,
			GossipAddress: m.GossipAddress,
			PeerAddress:   m.PeerAddress,
			RaftID:        m.RaftID,
			Alive:         m.Alive,
			Healthy:       m.Arbiter || idle[m.Name],
		})
	}
	return members
}

func (s *member) buildGossip() error {
	cluster := s.cfg.Cluster
	keys, err := readGossipKeys(cluster.GossipKeyFile)
	if err != nil {
		return err
	}

	s.gossip, err = gossip.New(gossip.Options{
		Directory:    s.directory,
		KeyChanges:   s.gossipKeyChanges,
		Removed:      s.raft.RemovedNodes,
		Primary:      s.raft.Primary,
		Certificates: s.peerPort.Expiry,
		Name:         s.cfg.Node.Name,
		Cluster:      cluster.Name,
		Bind:         cluster.Bind,
		Advertise:    s.advertisedHost(),
		Port:         cluster.GossipPort,
		Keys:         keys,
		Join:         cluster.Join,
		PeerAddress:  s.peerAddress(),
		RaftID:       s.raft.RaftID(),
		Version:      s.opts.Version,
		Arbiter:      s.cfg.Node.Arbiter,
		Logger:       s.opts.Logger,
		Registerer:   s.nodeMetrics.registerer,
	})
	return err
}

// readGossipKeys returns the gossip encryption keys in the file at path, or nil if path is empty.
func readGossipKeys(path string) ([][]byte, error) {
	if path == "" {
		return nil, nil
	}
	text, err := secret.FromFile(path)
	if err != nil {
		return nil, err
	}
	return gossip.ParseKeys([]byte(text.Reveal()))
}

// gossipKeyChanges returns the rotations of the gossip key that Raft has recorded. It skips keys that are invalid.
func (s *member) gossipKeyChanges() (changes []gossip.KeyChange) {
	for _, recorded := range s.raft.GossipKeys() {
		parsed, err := gossip.ParseKeys([]byte(recorded.Key))
		if err != nil {
			s.opts.Logger.Error("cannot read a gossip key from the cluster state", "error", err)
			continue
		}
		changes = append(changes, gossip.KeyChange{Key: parsed[0], AgreedAt: recorded.From})
	}
	return changes
}

// maxReportAge is the age at which a node's report is outdated: a few probe intervals plus gossip's delay.
func (s *member) maxReportAge() time.Duration { return 3*s.cfg.Probe.Interval + 5*time.Second }

// roleOf returns a data node's replication role, according to this node's view.
func (s *member) roleOf(node string) state.RoleVerdict {
	return state.RoleOf(s.gossip.View(), node, s.maxReportAge())
}

// currentConfig returns the configuration file merged with the cluster-wide settings.
func (s *member) currentConfig() *config.Config {
	c, _ := s.settings.Current()
	return c
}

// handleLeaseRenewal votes on a request to renew the primary lease.
func (s *member) handleLeaseRenewal(caller string, r model.LeaseRenewal) (model.LeaseGrant, error) {
	self := s.cfg.Node.Name
	return model.LeaseGrant{Node: self, RunID: s.gossip.View().Nodes[self].RunID}, s.leaseVoter.Renew(caller, r)
}

// onStop registers the function cleanup to be called when the sidecar stops. The name identifies it in errors.
func (s *member) onStop(name string, cleanup func() error) {
	s.teardowns = append(s.teardowns, teardown{name: name, stop: cleanup})
}

// stop stops all components, in the reverse order of their registration with onStop. It continues after an error, and
// returns all errors.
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
