package role

import (
	"context"
	"errors"
	"strconv"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// This file implements Server, ServiceManager and Repointer for a simulated sidecar. Methods that concern one feature,
// such as managed semi-sync, are beside that feature's part of the simulation.

// nightlyEvent is the only scheduled event of the simulated cluster.
var nightlyEvent = state.Event{Schema: "shop", Name: "nightly"}

func (s *sidecar) Observe(context.Context) (obs state.Observation) {
	err := s.step("probes its server", func() error {
		obs = s.observation()
		return nil
	})
	if err != nil {
		return state.Observation{At: time.Now(), Err: err.Error()}
	}
	return obs
}

func (s *sidecar) PrimarySettings(context.Context) (settings model.PrimarySettings, err error) {
	err = s.simpleSQLStep("reads its primary settings", func() {
		settings = model.PrimarySettings{
			HasSemiSyncSource:      true,
			HasSemiSyncReplica:     true,
			SemiSyncReplicaEnabled: s.semiSyncReplica,
			Scheduler:              s.schedulerOn,
		}
		if s.semiSyncSource {
			settings.SemiSync = map[string]string{
				"timeout":                "60000",
				"wait_for_replica_count": strconv.Itoa(s.w.requiredAcks),
			}
		}
		if s.runsEvent {
			settings.Events = []state.Event{nightlyEvent}
		}
		if s.editSettings != nil {
			s.editSettings(&settings)
		}
	})
	return settings, err
}

func (s *sidecar) PromotionLock(context.Context) (lock model.Lock, err error) {
	s.w.withLock(func() { lock.Kind = s.lock })
	return lock, nil
}

// SkippedPosition finds nothing, because the model has no position apart from its rows.
func (s *sidecar) SkippedPosition(context.Context) (model.SkippedPosition, error) {
	return model.SkippedPosition{}, nil
}

func (s *sidecar) StartScheduler(context.Context) error {
	return s.sqlStep("starts its scheduler", func() error {
		if !s.schedulerOn && s.lacksSuper {
			return errors.New("access denied")
		}
		s.schedulerOn = true
		return nil
	})
}

func (s *sidecar) Position(context.Context) (position string, err error) {
	err = s.simpleSQLStep("reads its position", func() { position = s.rows.String() })
	return position, err
}

// WaitForPosition polls at doubling intervals.
func (s *sidecar) WaitForPosition(_ context.Context, position string, timeout time.Duration) error {
	reached := false
	for began := time.Now(); time.Since(began) < timeout; time.Sleep(time.Since(began)) {
		err := s.simpleSQLStep("waits for a position", func() { reached = s.rows.contains(parseRows(position)) })
		if reached || err != nil {
			return err
		}
	}
	return errors.New("the position was not reached")
}

// demotedSession is the session that has set a primary read-only. It is lost when mysqld restarts.
type demotedSession struct {
	*sidecar
	serverStartedAt time.Time
}

func (s *sidecar) Demote(context.Context) (model.DemotedPrimary, error) {
	session := demotedSession{sidecar: s}
	err := s.simpleSQLStep("sets read_only", func() {
		s.writable = false
		s.readOnlyChanged = true
		s.demotionLocked = true
		session.serverStartedAt = s.startedAt
	})
	if err != nil {
		session.Release(s.w.ctx)
	}
	return session, err
}

func (s *sidecar) SetReadOnly(context.Context, bool) error {
	return s.simpleSQLStep("sets read_only", func() {
		s.writable = false
		s.readOnlyChanged = true
	})
}

func (d demotedSession) Position(context.Context) (position string, err error) {
	err = d.sqlStep("reads its last position", func() error {
		position = d.rows.String()
		if d.writable || !d.startedAt.Equal(d.serverStartedAt) {
			return errors.New("the server is writable again, or has restarted")
		}
		return nil
	})
	return position, err
}

func (d demotedSession) DisconnectClients(context.Context) error {
	return d.simpleSQLStep("disconnects its clients", func() { d.disconnects++ })
}

func (d demotedSession) Release(context.Context) { d.w.withLock(func() { d.demotionLocked = false }) }

// SetWritable connects, calls checkAllowed, and clears read_only in that session. It fails if mysqld has restarted in
// between.
func (s *sidecar) SetWritable(_ context.Context, semiSync map[string]string, checkAllowed func() error) error {
	var serverStartedAt time.Time
	if err := s.simpleSQLStep("connects to clear read_only", func() { serverStartedAt = s.startedAt }); err != nil {
		return err
	}
	if err := checkAllowed(); err != nil {
		return err
	}

	return s.sqlStep("clears read_only", func() error {
		if !serverStartedAt.Equal(s.startedAt) {
			return errors.New("the session was lost")
		}
		s.writable = true
		s.readOnlyChanged = true
		s.semiSyncSource = s.semiSyncSource || semiSync != nil
		s.waitCount = (&state.RoleChange{SemiSync: semiSync}).RequiredAcks()
		return nil
	})
}

func (s *sidecar) ResetPersistedWritable(context.Context) ([]string, error) { return nil, nil }

func (s *sidecar) SetEventsEnabled(_ context.Context, events []state.Event, enabled bool) error {
	return s.sqlStep("alters events", func() error {
		if len(events) == 0 || s.runsEvent == enabled {
			return nil
		}
		if !s.writable && s.w.failoverAfter == 0 {
			return errors.New("the server is read-only")
		}
		s.runsEvent = enabled
		return nil
	})
}

func (s *sidecar) EnableSemiSyncReplica(context.Context) (changed bool, err error) {
	err = s.sqlStep("enables its replica side", func() error {
		if s.writable {
			return errors.New("the server is writable")
		}
		changed = !s.semiSyncReplica
		s.semiSyncSource = false
		s.semiSyncReplica = true
		return nil
	})
	return changed, err
}

func (s *sidecar) StopReplica(context.Context) error {
	return s.simpleSQLStep("stops replication", func() {
		s.replicationStopped = true
		s.stopAt = nil
	})
}

func (s *sidecar) ResetSource(context.Context) error {
	return s.simpleSQLStep("removes its source", func() {
		s.source = nil
		s.received = nil
		s.receiverStopped = false
	})
}

func (s *sidecar) StopReceiver(context.Context) error {
	return s.sqlStep("stops its receiver", func() error {
		if s.relayDiskFull {
			return context.DeadlineExceeded
		}
		s.receiverStopped = true
		return nil
	})
}

func (s *sidecar) Reconnect(context.Context) error {
	return s.simpleSQLStep("reconnects", func() {
		s.receiverStopped = true
		s.beforeThreadStart()
		s.startReceiver()
	})
}

func (s *sidecar) StartApplier(context.Context) error {
	return s.simpleSQLStep("starts its applier", func() {
		s.beforeThreadStart()
		s.applierStopped = false
	})
}

func (s *sidecar) Process(context.Context, state.Observation) (id proc.Identity, err error) {
	err = s.simpleSQLStep("finds its process", func() { id = s.serverIdentity() })
	return id, err
}

func (s *sidecar) CanStartReadOnly(context.Context, state.Observation) (bool, error) {
	return true, nil
}

func (s *sidecar) MayHaveLostRows(time.Time) (mayHaveLost bool) {
	s.w.withLock(func() { mayHaveLost = s.mayHaveLostRows })
	return mayHaveLost
}

func (s *sidecar) HoldForRole() error { return s.setReadOnlyStart("holds the read-only start", true) }

func (s *sidecar) ReleaseForRole() error {
	return s.setReadOnlyStart("releases the read-only start", false)
}

// setReadOnlyStart takes a step only if the setting changes.
func (s *sidecar) setReadOnlyStart(stepName string, held bool) error {
	unchanged := false
	s.w.withLock(func() { unchanged = s.startsReadOnly == held })
	if unchanged {
		return nil
	}

	return s.step(stepName, func() error {
		s.startsReadOnly = held
		return nil
	})
}

func (s *sidecar) PrepareRepoint(context.Context, string) error {
	return s.sqlStep("prepares to repoint", func() error { return s.prepareRepointErr })
}

// changeSource repoints the server to the named primary and discards its relay log. It refuses if the primary lacks
// rows of this server that opts does not excuse.
func (s *sidecar) changeSource(primaryName string, opts model.RepointOptions) error {
	return s.sqlStep("repoints to "+primaryName, func() error {
		primary := s.w.nodeNamed(primaryName)
		if !primary.isResponsive() || !primary.sidecarReachable() || !s.sidecarReachable() {
			return model.ErrCausePersists
		}
		if s.repointDiskFull.active() {
			s.replicationStopped = true
			return errors.New("the disk is full; the threads stay stopped")
		}

		var excused rows
		if opts.KeepErrant && s.source != nil {
			excused = parseRows(state.WrittenOn(s.rows.String(), modeltest.UUID(s.name)))
		}
		if opts.UnacknowledgedFrom != "" {
			unapplied := s.received.without(s.rows)
			excused = excused.with(parseRows(state.WrittenOn(unapplied.String(), opts.UnacknowledgedFrom)))
		}
		if s.writable || s.demotionLocked || !primary.rows.contains(s.rows.with(s.received).without(excused)) {
			return errors.New("the server is writable, locked, or ahead of the primary")
		}
		if s.isRepairing() {
			s.w.fail("%s is repointed during a row repair", s.name)
		}

		s.applierStopped = opts.LeaveApplierStopped && (s.applierStopped || s.replicationStopped)
		s.replicationStopped = false
		s.receiverStopped = false
		s.source = primary
		s.received = nil
		s.negotiated = s.semiSyncReplica
		return nil
	})
}
