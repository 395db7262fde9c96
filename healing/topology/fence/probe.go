package fence

import (
	"context"
	"errors"
	"syscall"
	"time"

	"resilver/watchdog/state"
)

// probeResult is what one probe found out about the local mysqld.
type probeResult struct {
	observation
	alive        bool // the voters are to be told that it responds
	notWritable  bool // it is read-only or has exited
	shuttingDown bool // its process runs, but its port refuses connections
	drained      bool // its clients were disconnected for a shutdown
}

// unprotected reports whether clients can receive an OK for a commit that no replica has. That is so on a writable
// server without active semi-sync. It is also so on a server that shuts down while it may be writable, because a
// shutdown ends the wait for acknowledgements. It is never so if the clients were disconnected beforehand (drained).
func (r *probeResult) unprotected(mayBeWritable bool) bool {
	switch {
	case r.drained:
		return false
	case r.shuttingDown:
		return mayBeWritable
	}
	return r.Writable() && !semiSyncActive(r.SemiSync)
}

// probe finds out whether mysqld is alive and whether it accepts writes, and records the result. The standby fence
// process skips this while the sidecar is active.
func (h *LeaseHolder) probe(ctx context.Context, lease *LeaseConfig) {
	if h.standbyIdle(lease) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 4*lease.interval())
	defer cancel()
	result := h.probeServer(ctx, lease)

	h.mu.Lock()
	inDoubt := h.history.mayHaveStuckCommit(&result.Observation)
	h.mu.Unlock()

	h.recordProbe(lease, result)
	if inDoubt && result.Writable() && !result.drained {
		h.checkForStuckCommit(ctx, lease)
	}
}

// checkForStuckCommit keeps the voters from requiring a transaction whose commit has not completed. No replica may have
// it, so it would block a failover.
func (h *LeaseHolder) checkForStuckCommit(ctx context.Context, lease *LeaseConfig) {
	ctx, cancel := context.WithTimeout(ctx, lease.interval())
	defer cancel()
	count, err := h.opts.Node.CommitsInProgress(ctx)
	if err != nil {
		return // the next probe repeats it
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.history.noteCommitsInProgress(count)
}

// observe queries the local mysqld, and dates the result.
func (h *LeaseHolder) observe(ctx context.Context, lease *LeaseConfig) observation {
	ctx, cancel := context.WithTimeout(ctx, 2*lease.interval())
	defer cancel()

	obs := h.opts.Node.Observe(ctx) // the sidecar may answer with a recent health check
	return observation{obs, h.toClockReading(obs.At), h.runsBefore(obs.At), h.voterTimesAt(lease, obs.At)}
}

// probeServer queries the local mysqld. If the query fails, it checks the socket, process or TCP port to tell whether
// mysqld is alive, shutting down or gone.
func (h *LeaseHolder) probeServer(ctx context.Context, lease *LeaseConfig) probeResult {
	obs := h.observe(ctx, lease)
	result := probeResult{
		observation: obs,
		alive:       obs.Failure != state.FailureDown,
		notWritable: obs.Reachable && !obs.Writable(),
	}
	switch {
	case obs.Failure == state.FailureHung:
		result.alive = h.opts.Node.ProbeSocket(ctx)
	case !result.alive && h.opts.Node.ProcessExited(lease.Process):
		result.notWritable = true
	case !result.alive:
		// The process still runs. It may only have lost its Unix socket, or be shutting down.
		err := h.opts.Node.ProbeTCP(ctx, lease.Member(lease.Node).MySQLAddr)
		result.alive = err == nil
		result.shuttingDown = errors.Is(err, syscall.ECONNREFUSED)
	case h.opts.Standby && result.notWritable && (!obs.MadeReadOnly || h.Fenced()):
		// The server was restarted or fenced. This is the standby fence process, which probes only while the sidecar is
		// absent, so nothing will make the server writable. Report it as dead, so that a failover replaces it.
		result.alive = false
	}

	result.drained = h.stillDrained(lease, &obs.Observation)
	return result
}

// stillDrained reports whether mysqld's clients were disconnected for a shutdown, and are still locked out. If obs
// shows the server online again, because it was restarted or the shutdown was called off, it clears the saved
// [DrainMark] and returns false.
func (h *LeaseHolder) stillDrained(lease *LeaseConfig, obs *state.Observation) bool {
	if !h.drained(lease) {
		h.drainNoticedAt.Store(nil)
		return false
	}

	// An observation can be older than the mark, and must not remove it then.
	h.drainNoticedAt.CompareAndSwap(nil, new(time.Now()))
	noticedAt := h.drainNoticedAt.Load()
	if !obs.Reachable || obs.OfflineMode || noticedAt == nil || !obs.At.After(*noticedAt) {
		return true
	}

	_ = h.opts.DrainMark.ClearDrained() // if this fails, the next probe repeats it
	h.drainNoticedAt.Store(nil)
	return false
}

// recordProbe stores what a probe of the local mysqld has found: whether it is alive, writable or shutting down, and
// its GTIDs. It also notes the time if the server could commit without a semi-sync acknowledgement.
func (h *LeaseHolder) recordProbe(lease *LeaseConfig, result probeResult) {
	mayBeWritable := h.MayBeWritable()
	before := h.combinedState()
	renewedAt := before.ExpiresAt - lease.TTL

	// Fencing disconnects the clients, and then turns semi-sync off or kills the server. That endangers no commit.
	fenced := before.FencedAt > before.SetWritableAt
	overlapsFencing := fenced && (mayBeWritable || result.at <= before.FencedAt)

	h.mu.Lock()
	defer h.mu.Unlock()
	if result.Reachable {
		h.shutdown = shutdownTracker{}
	}
	h.shutdown.drained = result.drained
	if result.shuttingDown && mayBeWritable {
		result.notWritable = h.shutdown.observe(result.at, renewedAt, lease.interval(), &h.history)
	} else if result.shuttingDown {
		result.notWritable = true
	}

	if result.unprotected(mayBeWritable) && !overlapsFencing {
		h.own.UnprotectedAt = result.at
	}
	if result.alive {
		h.lastAlive = h.opts.Clock()
		h.responded = true
	}
	// Once its clients were disconnected for a shutdown, the server completes waiting commits that no client learns of.
	if result.Reachable && !result.drained {
		h.history.add(result.observation)
		h.noteCounters(result.SemiSync)
	}
	if (result.notWritable || result.Reachable) && result.at > h.own.ObservedAt {
		h.own.ObservedAt = result.at
		h.own.NotWritable = result.notWritable
	}

	// A server that is writable a whole TTL after it was fenced was made writable by an operator.
	fencedAt := max(h.own.FencedAt, h.other.FencedAt)
	if result.Writable() && fencedAt > h.own.SetWritableAt && result.at > fencedAt+lease.TTL {
		h.own.SetWritableAt = result.at
	}
}
