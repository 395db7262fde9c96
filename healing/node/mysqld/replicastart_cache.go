package mysqld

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

// ReplicaStartCache holds the result of [Instance.ReplicaStart] for one mysqld process, because a probe must not wait for
// a disk.
type ReplicaStartCache struct {
	failedAt time.Time // belongs to Refresh

	mu     sync.Mutex
	wanted *state.Observation // of the last probe that got no answer
	run    state.Run          // the mysqld that result describes
	result mysql.ReplicaStart
}

// Get returns whether the observed mysqld starts replication automatically. It returns the zero value until Refresh has
// read the server's files.
func (c *ReplicaStartCache) Get(obs state.Observation) mysql.ReplicaStart {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.run.Same(obs.Run()) {
		return c.result
	}

	obs.Reachable = true // obs comes from a probe that has not finished, and so has not set this yet
	c.wanted = &obs
	return mysql.ReplicaStart{}
}

// Refresh reads the server's files if a probe has asked for the result.
func (c *ReplicaStartCache) Refresh(ctx context.Context, instance *Instance) {
	c.mu.Lock()
	obs := c.wanted
	c.wanted = nil
	c.mu.Unlock()
	if obs == nil || time.Since(c.failedAt) < replicaStartRetryDelay {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, replicaStartTimeout)
	defer cancel()
	result, err := instance.ReplicaStart(ctx, *obs)
	if err != nil {
		c.failedAt = time.Now()
		instance.Logger.Debug("cannot determine whether replication starts with mysqld", "error", err)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.run, c.result = obs.Run(), result
}
