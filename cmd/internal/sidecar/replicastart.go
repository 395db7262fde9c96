package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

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

// last returns the zero value until the files of the observed server have been read.
func (r *replicaStartReader) last(obs state.Observation) mysql.ReplicaStart {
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

func (r *replicaStartReader) read(obs state.Observation) {
	ctx, cancel := context.WithTimeout(context.Background(), replicaStartTimeout)
	defer cancel()
	obs.Reachable = true // the probe had not finished
	result, err := r.sidecar.instance.ReplicaStart(ctx, obs)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.reading = false
	if err != nil {
		r.failedAt = time.Now()
		r.sidecar.opts.Logger.Debug("cannot determine whether replication starts with mysqld", "error", err)
		return
	}
	r.serverStart, r.result = obs.StartedAt, result
}
