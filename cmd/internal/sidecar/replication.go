package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// buildReplication builds the reconciler of the server's replication. The callbacks use components that are built later.
func (s *Sidecar) buildReplication() error {
	s.replication = replication.New(replication.Options{
		Node:        s.cfg.Node.Name,
		Server:      s.limitedServer(),
		Files:       s.files,
		Primary:     func() *state.PrimaryRecord { return s.raft.Primary() },
		ReadBarrier: func(ctx context.Context) error { return s.raft.ReadBarrier(ctx) },
		View:        func() state.View { return s.gossip.View() },
		PeerState: func(ctx context.Context, node string) (model.PeerState, error) {
			return s.replicationPeers().State(ctx, node)
		},
		LastObservation: s.lastObservation,
		TriggerProbe:    func() { s.loop.TriggerProbe() },
		Standing:        s.standing,
		Rejoiner:        &s.preflight,
		LeaveSemiSync:   s.leaveSemiSync,
		Failpoint:       s.opts.Failpoint,
		Logger:          s.opts.Logger,
	})
	return nil
}

// standing returns what the role, a rebuild and the operator are doing with this node.
func (s *Sidecar) standing(obs *state.Observation) replication.Standing {
	rebuild := s.healer.Progress()
	standing := s.role.Standing(obs)
	standing.Rebuilding, standing.OutOfService = rebuild.ChangesServer(), rebuild.OutOfService()
	standing.Paused = s.policy().ObserveOnly() || s.raft.State().PausedOn(s.cfg.Node.Name)
	return standing
}

// mustLeaveServerAlone reports whether background tasks must not change the local server now. That is so during a
// rebuild, unless it is only a drill (a test rebuild). It is also so while another part of the sidecar has briefly
// stopped the replication threads.
func (s *Sidecar) mustLeaveServerAlone() bool {
	return s.replication.Busy() || s.healer.Progress().ChangesServer()
}

const (
	replicaStartTimeout    = 30 * time.Second
	replicaStartRetryDelay = 5 * time.Second
)

// replicaStartReader reads [mysql.ReplicaStart] once per mysqld process. It does so in the background, because a probe
// must not wait for a disk.
type replicaStartReader struct {
	sidecar *Sidecar

	mu       sync.Mutex
	reading  bool
	failedAt time.Time
	run      state.Run // the mysqld that result describes
	result   mysql.ReplicaStart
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
	if r.run.Same(obs.Run()) {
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
	r.run = obs.Run()
	r.result = result
}
