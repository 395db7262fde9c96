package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/healing/node/threads"
	"resilver/healing/topology/replication"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// buildThreads builds the component that decides which part of the sidecar may stop and start the replication threads.
// That component records on disk which parts currently keep the threads stopped. The callbacks use components
// that are built later.
func (s *Sidecar) buildThreads() error {
	s.threads = threads.New(threads.Options{
		Server:  s.server,
		Files:   s.files,
		Primary: func() *state.PrimaryRecord { return s.raft.Primary() },
		CheckRefetch: func(ctx context.Context) error {
			return s.remediator.CheckRefetchSafe(ctx, state.SourceName(s.gossip.View(), s.cfg.Node.Name))
		},
		CheckReleased: func(ctx context.Context) error { return s.role.CheckRelayLogReleased(ctx) },
		Logger:        s.opts.Logger,
	})
	return nil
}

// mustLeaveServerAlone reports whether background tasks must not change the local server now. That is so during a
// rebuild, unless it is only a drill (a test rebuild). It is also so while another part of the sidecar has briefly
// stopped the replication threads.
func (s *Sidecar) mustLeaveServerAlone() bool {
	return s.threads.IsBrieflyStoppingThreads() || s.healer.Progress().ChangesServer()
}

// runReconnector restarts this replica's I/O thread whenever a restarted primary answers again, until ctx is cancelled.
func (s *Sidecar) runReconnector(ctx context.Context) error {
	r := &replication.Reconnector{
		Remediator:      s.remediator,
		LastObservation: s.lastObservation,
		Primary:         s.primaryToReconnectTo,
		Reconnect: func(ctx context.Context) error {
			defer s.loop.TriggerProbe()
			return s.threads.RestartReceiver(ctx, threads.Reconnect, nil)
		},
		Logger: s.opts.Logger,
	}
	return r.Run(ctx)
}

// primaryToReconnectTo returns the Raft record of the primary to which this replica's I/O thread may be reconnected. It
// returns nil if there is no primary, if this node is the primary, or while the node is being healed. It also returns
// nil in observe mode and during a pause, unless resilver manages semi-sync.
func (s *Sidecar) primaryToReconnectTo() *state.PrimaryRecord {
	cluster := s.raft.State()
	record := cluster.Primary

	// resilver keeps managing semi-sync during a pause. The primary's commits then wait for this replica, so it must
	// reconnect anyway.
	mustNotAct := (s.policy().ObserveOnly() || cluster.PausedOn(s.cfg.Node.Name)) && record.ManagedSemiSync() == nil
	if s.mustLeaveServerAlone() || mustNotAct || record == nil || record.Node == s.cfg.Node.Name {
		return nil
	}
	return record
}

const (
	replicaStartTimeout    = 30 * time.Second
	replicaStartRetryDelay = 5 * time.Second
)

// replicaStartReader reads [mysql.ReplicaStart] once per mysqld process. It does so in the background, because a probe
// must not wait for a disk.
type replicaStartReader struct {
	sidecar *Sidecar

	mu          sync.Mutex
	reading     bool
	failedAt    time.Time
	serverStart time.Time // identifies the mysqld that result describes
	result      mysql.ReplicaStart
}

// cached returns whether the observed mysqld starts replication automatically. It returns the zero value until the
// server's files have been read, and starts that read if necessary.
func (r *replicaStartReader) cached(obs state.Observation) mysql.ReplicaStart {
	select {
	case <-r.sidecar.firstProbe:
	default:
		return mysql.ReplicaStart{} // the sidecar is still starting
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if state.SameStart(r.serverStart, obs.StartedAt) {
		return r.result
	}
	if !r.reading && time.Since(r.failedAt) > replicaStartRetryDelay {
		r.reading = true
		go r.read(obs)
	}
	return mysql.ReplicaStart{}
}

// read finds out from the server's files whether the observed mysqld starts replication automatically, and caches the
// result. After a failure it records the time, which delays the next attempt.
func (r *replicaStartReader) read(obs state.Observation) {
	ctx, cancel := context.WithTimeout(context.Background(), replicaStartTimeout)
	defer cancel()
	obs.Reachable = true // obs comes from a probe that had not finished, and so had not set this yet
	result, err := r.sidecar.instance.ReplicaStart(ctx, obs)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.reading = false
	if err != nil {
		r.failedAt = time.Now()
		r.sidecar.opts.Logger.Debug("cannot determine whether replication starts with mysqld", "error", err)
		return
	}
	r.serverStart = obs.StartedAt
	r.result = result
}
