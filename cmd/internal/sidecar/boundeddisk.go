package sidecar

import (
	"context"

	"resilver/healing"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// boundedDisk limits how long the loop, status and the peer API wait for state_dir and the datadir. They must keep
// working while a disk hangs, or the other nodes could not tell that from a dead host.
type boundedDisk struct {
	firstStart    statedir.Reader[boot.Phase]
	repairs       statedir.Reader[*state.Condition]
	dataless      statedir.Reader[model.DatalessGTIDs]
	prerequisites statedir.Reader[[]string]
	readOnlyStart mysqld.ReadOnlyStart
}

// wait returns once its queued writes to state_dir have completed. The sidecar calls it before it unlocks state_dir, so
// that a late write cannot overwrite a file of the next sidecar process.
func (d *boundedDisk) wait() {
	d.readOnlyStart.Wait()
}

// withDiskTimeout wraps read, a function that accesses the disk, so that a hung disk does not block the caller. The
// wrapper calls read and returns its result. If read does not return in time, the wrapper returns the previous result.
func withDiskTimeout[T any](read func() T) func() T {
	var reader statedir.Reader[T]
	return func() T { return reader.Latest(read) }
}

// firstStartPhase returns how far this node's installation or first start has come, as saved in state_dir. It returns
// [boot.PhaseNone] if the file cannot be read, and the last known phase while the disk hangs.
func (s *Sidecar) firstStartPhase() boot.Phase {
	return s.disk.firstStart.Latest(func() boot.Phase {
		phase, _ := boot.LoadFirstStartPhase(s.cfg.StateDir)
		return phase
	})
}

// missingPrerequisites lists the reasons why this node cannot be the donor of a clone. A check that times out counts as
// such a reason.
func (s *Sidecar) missingPrerequisites(ctx context.Context, obs state.Observation) []string {
	missing, err := s.disk.prerequisites.Read(statedir.SyncTimeout, func() []string {
		return s.donorServer.MissingPrerequisites(ctx, obs)
	})
	if err != nil {
		return []string{"cannot determine whether it can be cloned: the check timed out"}
	}
	return missing
}

// boundedHealer wraps the healer for the watchdog loop. Wiped and LeftOfflineBy read marker files; while the disk
// hangs, they return their last results instead of blocking the loop.
type boundedHealer struct {
	*healing.Healer
	wiped         statedir.Reader[*model.Wiped]
	leftOfflineBy statedir.Reader[string]
}

// Wiped returns a record of who deleted this node's data with `resilver rebuild --wipe-first`, and when. It returns nil
// if the node has data. While the disk hangs, it returns its previous result.
func (h *boundedHealer) Wiped() *model.Wiped { return h.wiped.Latest(h.Healer.Wiped) }

// LeftOfflineBy returns the ID of the failed rebuild that left the server on the datadir dir offline to clients, or ""
// if there is none. While the disk hangs, it returns its previous result.
func (h *boundedHealer) LeftOfflineBy(dir string) string {
	return h.leftOfflineBy.Latest(func() string { return h.Healer.LeftOfflineBy(dir) })
}
