package sidecar

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"resilver/gossip/peer"
	"resilver/healing/clone/bufferpool"
	"resilver/healing/clone/donor"
	"resilver/healing/clone/tool"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// handlers answer the other sidecars. None of them takes anything from a
// request but names, numbers, GTID sets, and values of keys.
func (s *Sidecar) handlers() peer.Handlers {
	return peer.Handlers{
		State: s.handleState, ReplicationState: s.handleReplicationState, Objects: s.handleObjects, Structure: s.server.Structure,
		Lease: s.raft.Handle, Checksums: s.handleChecksums, PeerCheck: s.handlePeerCheck, Login: s.handleLoginTest, Origin: s.handleTransactionOrigin, Account: s.handleReplicationAccount, Config: s.effectiveSettings,
		Secrets: s.secret.status, Peer: s.role, Voter: s.role, Restarter: s.restarts, Renew: s.handleLeaseRenewal, Notifications: s.notificationLedger,
		Tunnel: func(ctx context.Context, r peer.TunnelRequest) (peer.Serve, error) {
			return s.donor.Tunnel(ctx, donor.Lease(r))
		},
		BufferPoolDump: func(ctx context.Context, r peer.TunnelRequest) (peer.Serve, error) {
			open := func(ctx context.Context) (*os.File, error) { return bufferpool.Open(ctx, s.server, s.opts.Logger) }
			return s.donor.BufferPoolDump(ctx, donor.Lease(r), open)
		},
		Backup: func(ctx context.Context, r peer.BackupRequest) (peer.Serve, error) {
			return s.donor.Backup(ctx, donor.Lease(r.TunnelRequest), tool.Name(r.Tool), r.Parallel)
		},
	}
}

// handleState probes this node's server now, for a caller that is about to act
// on the answer. One that is no member yet is told only whether it is the primary.
func (s *Sidecar) handleState(ctx context.Context, caller string) (model.PeerState, error) {
	obs := s.server.Observe(ctx)
	if !s.raft.IsMember(caller) {
		return stateForNonMembers(obs, s.raft.Primary()), nil
	}
	contents := s.contents.latest()
	if obs.Reachable {
		contents = s.contents.awaitLatest(ctx)
		contents.MissingForClone = s.missingPrerequisites(ctx, obs)
		if stuck, err := s.server.StuckCommits(ctx, obs); err != nil {
			s.opts.Logger.Debug("cannot check for blocked commits", "error", err)
		} else {
			contents.MissingForClone = append(contents.MissingForClone, stuck...)
		}
		if len(obs.Sources) > 0 {
			contents.MissingForClone = append(contents.MissingForClone, s.missingDataReasons(ctx)...)
		}
	}
	return s.stateForMembers(obs, contents), nil
}

// handleReplicationState is handleState without the contents. It neither waits for them nor has them queried again.
func (s *Sidecar) handleReplicationState(ctx context.Context, caller string) (model.PeerState, error) {
	obs := s.server.Observe(ctx)
	if !s.raft.IsMember(caller) {
		return stateForNonMembers(obs, s.raft.Primary()), nil
	}
	return s.stateForMembers(obs, model.Contents{Err: "not requested"}), nil
}

func (s *Sidecar) stateForMembers(obs state.Observation, contents model.Contents) model.PeerState {
	report, diagnosis := state.WithoutHousekeepingWarnings(s.loop.Report(), s.loop.Diagnosis())
	return model.PeerState{Report: report, Observation: obs, Diagnosis: diagnosis, Contents: contents, Remedies: s.loop.Remedies(), Dataless: s.datalessGTIDs()}
}

// replicationPeers is the client for callers that do not read a peer's contents.
func (s *Sidecar) replicationPeers() peer.ReplicationClient {
	return peer.ReplicationClient{Client: s.peerPort.Client()}
}

// handleReplicationAccount is by which account this node's server replicates, or would.
func (s *Sidecar) handleReplicationAccount(ctx context.Context) (model.ReplicationAccount, error) {
	c, err := s.instance.Server.SourceConfig(ctx)
	if err != nil && !errors.Is(err, mysql.ErrNotReplica) && !errors.Is(err, mysql.ErrSourceInFile) && !errors.Is(err, mysql.ErrMultiSource) {
		return model.ReplicationAccount{}, err
	}
	tls := &c.SourceTLS
	if err != nil {
		last, _ := s.recorder.LastSeen() // empty where it is lost
		tls = last.TLS
	}
	if c = s.withCredentials(c); c.Password.IsZero() && errors.Is(err, mysql.ErrNotReplica) { // a promotion has removed it from the server
		saved, err := mysqld.SavedSourceAccount(s.cfg.StateDir)
		if err != nil {
			s.opts.Logger.Warn("cannot send the replication account to a peer", "error", err)
		}
		c.User, c.Password = saved.User, saved.Password
	}
	return model.ReplicationAccount{User: c.User, Password: c.Password.Reveal(), TLS: tls}, nil
}

// handleTransactionOrigin finds a transaction in the binary logs of this node's server.
func (s *Sidecar) handleTransactionOrigin(ctx context.Context, gtid string) (model.TransactionOrigin, error) {
	last, err := s.recorder.LastSeen()
	if err != nil {
		return model.TransactionOrigin{}, err
	}
	logs := binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false)
	found, err := logs.Origin(ctx, gtid)
	out := model.TransactionOrigin{GTID: found.GTID, At: found.At}
	if err == nil && logs.BeganAt(found.At) {
		out.Digest, err = logs.Digest(ctx, found.GTID)
	}
	return out, err
}

// stateForNonMembers tells a node that is being installed whether this server is the primary, and whether the cluster
// has ever had one. record may be nil.
func stateForNonMembers(obs state.Observation, record *state.PrimaryRecord) model.PeerState {
	answer := model.PeerState{Observation: state.Observation{
		Reachable:     obs.Reachable,
		ReadOnly:      obs.ReadOnly,
		SuperReadOnly: obs.SuperReadOnly,
		Sources:       make([]state.SourceStatus, len(obs.Sources)),
	}}
	if record != nil {
		answer.Report.Epoch = record.Epoch
	}
	return answer
}

func (s *Sidecar) handleObjects(ctx context.Context) ([]string, error) {
	objects, err := s.server.Objects(ctx)
	out := make([]string, 0, len(objects))
	for _, o := range objects {
		out = append(out, o.Key())
	}
	return out, err
}

// How often the server is asked what it holds: a slow question of large
// schemas, so it is asked beside, and the last answer given. A request has an
// old answer renewed for the next one.
const (
	contentsRefreshInterval    = 5 * time.Minute
	contentsRetryInterval      = 5 * time.Second // where it was not answered
	contentsMinRefreshInterval = 5 * time.Second
	// contentsWaitTimeout is how long a request waits where nothing is known.
	contentsWaitTimeout = 2 * time.Second
	contentsIdleFactor  = 20 // at most one part in so many of the time is spent asking
)

// contentsCache is what the server held when it was last asked.
type contentsCache struct {
	refreshRequests chan struct{}

	mu            sync.Mutex
	last          model.Contents
	queriedAt     time.Time
	queryDuration time.Duration
}

func newContentsCache() *contentsCache {
	return &contentsCache{refreshRequests: make(chan struct{}, 1), last: model.Contents{Err: "not queried yet"}}
}

func (c *contentsCache) latest() model.Contents {
	c.mu.Lock()
	defer c.mu.Unlock()
	rest := contentsIdleFactor * c.queryDuration
	if c.last.Err == "" {
		rest = max(rest, contentsMinRefreshInterval)
	}
	if time.Since(c.queriedAt) > rest {
		c.requestRefresh()
	}
	return c.last
}

// awaitLatest is latest, waited for where there is none: the server may have come up just
// now, and be the donor that is looked for.
func (c *contentsCache) awaitLatest(ctx context.Context) (last model.Contents) {
	_ = retry.Until(ctx, contentsWaitTimeout, contentsWaitTimeout/20, func() (bool, error) {
		last = c.latest()
		return last.Err == "", nil
	})
	return last
}

// invalidate discards the contents of a server that was replaced, and queries the new one at once. With many tables
// that takes longer than a request waits.
func (c *contentsCache) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last, c.queriedAt = model.Contents{Err: "not queried yet"}, time.Time{}
	c.requestRefresh()
}

func (c *contentsCache) requestRefresh() {
	select {
	case c.refreshRequests <- struct{}{}:
	default:
	}
}

// run asks again and again until ctx ends.
func (c *contentsCache) run(ctx context.Context, server *mysql.Server) error {
	for {
		began := time.Now()
		now := queryContents(ctx, server)
		pause := contentsRefreshInterval
		if now.Err != "" {
			pause = contentsRetryInterval
		}
		c.mu.Lock()
		c.last, c.queriedAt, c.queryDuration = now, time.Now(), time.Since(began)
		select {
		case <-c.refreshRequests: // asked for while this answer was made
		default:
		}
		c.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-c.refreshRequests:
		case <-time.After(pause):
		}
	}
}

func queryContents(ctx context.Context, server *mysql.Server) model.Contents {
	held, err := server.Contents(ctx)
	var bytes int64
	if err == nil {
		bytes, err = server.DataBytes(ctx)
	}
	memory := []model.TableName{}
	if err == nil && len(held.Engines) > 0 { // where these would be among them
		memory, err = server.MemoryTables(ctx)
	}
	c := model.Contents{Bytes: bytes, Encrypted: held.Encrypted, ExternalTablespaces: held.ExternalTablespaces, Engines: held.Engines, MemoryTables: memory}
	if err != nil {
		c.Err = err.Error()
	}
	return c
}
