package fence

import (
	"context"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// NoteReplicasCaughtUp records that the semi-sync replicas have received everything that the server had logged when obs
// was taken. That includes commits which succeeded without an acknowledgement, so a later failover does not report them
// as data loss. It does nothing unless obs shows semi-sync active. The periodic probes would reach the same conclusion,
// but the server may fail before the next one. It waits at most statedir.SyncTimeout for the disk. If the disk hangs,
// those commits stay recorded as unacknowledged. At worst that causes a needless report of data loss.
func (h *LeaseHolder) NoteReplicasCaughtUp(ctx context.Context, obs state.Observation) {
	if !obs.SemiSync.On || obs.SemiSync.FellBackToAsync {
		return
	}

	observedAt := h.toClockReading(obs.At)
	if err := h.publish(func(s *HolderState) { s.BarrierAt = observedAt }); err != nil {
		h.opts.Logger.Debug("cannot save the time of a semi-sync barrier", "error", err)
	}

	skipped := h.opts.SkippedAcks
	if skipped == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, statedir.SyncTimeout)
	defer cancel()
	h.tasks.Go(func() {
		defer cancel()
		skipped.updating.Lock()
		defer skipped.updating.Unlock()
		h.updateSkippedAcks(func(r ackRecord) ackRecord { return r.afterReplicasCaughtUp(obs.SemiSync) })
	})
	<-ctx.Done()
}
