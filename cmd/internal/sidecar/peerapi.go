package sidecar

import (
	"context"
	"errors"
	"os"

	"resilver/gossip/peer"
	"resilver/healing/clone/bufferpool"
	"resilver/healing/clone/donor"
	"resilver/healing/clone/tool"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// handlers returns the handlers for requests from other sidecars. The only input that these handlers accept from a
// request is names, numbers, GTID sets and primary key values.
func (s *Sidecar) handlers() peer.Handlers {
	return peer.Handlers{
		State:              s.handleState,
		ReplicationState:   s.handleReplicationState,
		Objects:            s.handleObjects,
		Structure:          s.server.SchemaSnapshot,
		DataSettings:       s.server.DataSettings,
		Consensus:          s.raft.Handle,
		Checksums:          s.handleChecksums,
		PeerCheck:          s.handlePeerCheck,
		CheckLogin:         s.handleLoginTest,
		TransactionOrigin:  s.handleTransactionOrigin,
		ReplicationAccount: s.handleReplicationAccount,
		AccountVersion:     s.handleAccountVersion,
		Config:             s.effectiveSettings,
		Secrets:            s.secret.Status,
		Peer:               s.role,
		Voter:              s.role,
		Restarter:          s.restarts,
		Renew:              s.handleLeaseRenewal,
		Notifications:      s.notificationLedger,
		Report:             s.fullReport,
		Tunnel: func(ctx context.Context, req peer.TunnelRequest) (peer.Serve, error) {
			return s.donor.Tunnel(ctx, donor.Lease(req))
		},
		BufferPoolDump: func(ctx context.Context, req peer.TunnelRequest) (peer.Serve, error) {
			open := func(ctx context.Context) (*os.File, error) { return bufferpool.Open(ctx, s.server, s.opts.Logger) }
			return s.donor.BufferPoolDump(ctx, donor.Lease(req), open)
		},
		Backup: func(ctx context.Context, req peer.BackupRequest) (peer.Serve, error) {
			request := donor.Request{Tool: tool.Name(req.Tool), Parallel: req.Parallel, SkipsInventory: req.SkipsInventory}
			return s.donor.Backup(ctx, donor.Lease(req.TunnelRequest), request)
		},
	}
}

// handleState answers another sidecar's request for this node's state, including what keeps this node from being a
// donor. It probes the local server again, because the caller is about to act on the result. A caller that is not a
// member of the cluster yet gets only enough to tell whether this node is the primary.
func (s *Sidecar) handleState(ctx context.Context, caller string) (model.PeerState, error) {
	obs := s.server.Observe(ctx)
	if !s.raft.IsMember(caller) {
		return stateForNonMembers(obs, s.raft.Primary()), nil
	}

	contents := s.contents.Latest()
	if !obs.Reachable {
		return s.stateForMembers(obs, contents), nil
	}

	contents = s.contents.AwaitLatest(ctx)
	contents.MissingForClone = s.missingPrerequisites(ctx, obs)
	for _, obstacle := range s.contents.CloneObstacles() {
		contents.MissingForClone = append(contents.MissingForClone, obstacle.String())
	}
	if stuck, err := s.server.StuckCommits(ctx, obs); err != nil {
		s.opts.Logger.Debug("cannot check for blocked commits", "error", err)
	} else {
		contents.MissingForClone = append(contents.MissingForClone, stuck...)
	}
	if len(obs.Sources) > 0 {
		contents.MissingForClone = append(contents.MissingForClone, s.donorServer.MissingDataReasons(ctx, s.missingDataConditions())...)
	}
	return s.stateForMembers(obs, contents), nil
}

// handleReplicationState probes the local server and returns this node's state to another sidecar. Unlike handleState,
// it omits the description of the server's data ([model.Contents]), and so neither waits for those slow queries nor
// triggers them. A caller that is not a member yet gets only enough to tell whether this node is the primary.
func (s *Sidecar) handleReplicationState(ctx context.Context, caller string) (model.PeerState, error) {
	obs := s.server.Observe(ctx)
	if !s.raft.IsMember(caller) {
		return stateForNonMembers(obs, s.raft.Primary()), nil
	}
	return s.stateForMembers(obs, model.Contents{Err: "not requested"}), nil
}

// stateForMembers returns this node's full state, which only members of the cluster may see.
func (s *Sidecar) stateForMembers(obs state.Observation, contents model.Contents) model.PeerState {
	return model.PeerState{
		Report:      s.loop.Report(),
		Observation: obs,
		Diagnosis:   s.loop.Diagnosis(),
		Contents:    contents,
		Remedies:    s.loop.Remedies(),
		Dataless:    s.datalessGTIDs(),

		AccountVerifiedAt: s.secret.AccountVerifiedAt(),
	}
}

// replicationPeers returns a client that asks other sidecars for their state without the description of their data
// ([model.Contents]), which is slow to query.
func (s *Sidecar) replicationPeers() peer.ReplicationClient {
	return peer.ReplicationClient{Client: s.peerPort.Client()}
}

// handleReplicationAccount returns the account and TLS settings with which the local server replicates, or would
// replicate if it were a replica.
func (s *Sidecar) handleReplicationAccount(ctx context.Context) (model.ReplicationAccount, error) {
	source, err := s.instance.Server.SourceConfig(ctx)
	notReplica := errors.Is(err, mysql.ErrNotReplica)
	noUsableSource := notReplica || errors.Is(err, mysql.ErrSourceInFile) || errors.Is(err, mysql.ErrMultiSource)
	if err != nil && !noUsableSource {
		return model.ReplicationAccount{}, err
	}

	tls := &source.SourceTLS
	if noUsableSource {
		last, _ := s.recorder.LastSeen() // zero if the record is lost
		tls = last.TLS
	}

	source = s.preflight.WithPassword(source)
	if source.Password.IsZero() && notReplica {
		// The promotion of this server has erased its stored source credentials, so use those saved in state_dir.
		saved, err := mysqld.SavedSourceAccount(s.cfg.StateDir)
		if err != nil {
			s.opts.Logger.Warn("cannot send the replication account to a peer", "error", err)
		}
		source.User = saved.User
		source.Password = saved.Password
	}
	return model.ReplicationAccount{User: source.User, Password: source.Password.Reveal(), TLS: tls}, nil
}

// handleTransactionOrigin tells a peer when the transaction with a GTID was originally committed, according to the
// local binary logs. If the logs lack that GTID, it answers for the next logged transaction of the same originating
// server. A reset of the binary logs can give two transactions the same GTID and commit time. That may have happened if
// the oldest log was created at the time of the commit. The answer then also has a digest of the transaction, to tell
// the two apart.
func (s *Sidecar) handleTransactionOrigin(ctx context.Context, gtid string) (model.TransactionOrigin, error) {
	logs, err := s.binaryLogs()
	if err != nil {
		return model.TransactionOrigin{}, err
	}
	found, err := logs.Origin(ctx, gtid)
	origin := model.TransactionOrigin{GTID: found.GTID, At: found.At}
	if err == nil && logs.OldestCreatedAt(found.At) {
		origin.Digest, err = logs.Digest(ctx, found.GTID)
	}
	return origin, err
}

// stateForNonMembers returns the reduced state that is sent to a node that has not joined the cluster yet. It shows
// only whether this server is the primary (reachable, writable and without sources), and, by a non-zero epoch, whether
// the cluster has ever had a primary. record is the primary record in Raft, and may be nil.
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

// handleObjects lists the local server's accounts, schemas, tables, routines and other SQL objects, for a peer that
// compares them with its own. Each is given by its kind and name, as in "table shop.orders".
func (s *Sidecar) handleObjects(ctx context.Context) ([]string, error) {
	objects, err := s.server.Objects(ctx)
	keys := make([]string, 0, len(objects))
	for _, object := range objects {
		keys = append(keys, object.Key())
	}
	return keys, err
}

// cloneObstacle returns the obstacle that this node reports to the cluster: the first, unless it is never a donor.
func (s *Sidecar) cloneObstacle() state.CloneObstacle {
	obstacles := s.contents.CloneObstacles()
	if len(obstacles) == 0 || !s.cfg.Node.Donor {
		return state.CloneObstacle{}
	}
	return obstacles[0]
}
