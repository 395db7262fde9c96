package replication

import (
	"errors"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

const (
	// saveTimeout is how long a change that cannot be postponed waits for the disk.
	saveTimeout = time.Second
	// requiredSaveTimeout is the same for the others.
	requiredSaveTimeout = 30 * time.Second
)

// Intent is the operator's replication, as far as resilver may have changed it. The zero Intent means that the server is
// as the operator wants it.
type Intent struct {
	// For is the reason of the last change, or of a role change that has stopped the receiver.
	For Holder `json:"for,omitempty"`
	// Stopped are the threads that resilver may have stopped. Any other stopped thread is the operator's.
	Stopped Set `json:"stopped,omitzero"`
	// Primary is the node that was the primary when the receiver was stopped; empty if unknown.
	Primary string `json:"primary,omitempty"`
	// ReceiverWasStopped is set if a failover has started a receiver that the operator had stopped. It is stopped again only
	// after an abort: a new primary may have been chosen because this replica would acknowledge its commits.
	ReceiverWasStopped bool `json:"receiver_was_stopped,omitempty"`
	// Until is set if the applier may be running, but is bound to stop: it has an UNTIL condition, or is rolling back.
	Until bool `json:"until,omitempty"`
	// RetryApplier is set if the applier is started even after an error.
	RetryApplier bool `json:"retry_applier,omitempty"`
	// ForSemiSync is set if the receiver was stopped to change semi-sync. Other replicas may lack what its relay log has.
	ForSemiSync bool         `json:"for_semi_sync,omitempty"`
	Change      SourceChange `json:"source_change,omitzero"`
}

// SourceChange describes a change of the source that has begun.
type SourceChange struct {
	// Primary is the node that was to become the source. The change is continued towards the one that is the primary now.
	Primary string `json:"primary"`
	// Host and Port are those of that node. Earlier releases did not record them.
	Host string `json:"host,omitempty"`
	Port int    `json:"port,omitempty"`
	// Repoint is set if the change belongs to a role change.
	Repoint *model.RepointOptions `json:"repoint,omitempty"`
	// Settings are the replica's settings, such as its delay, which the change removes and then sets again. They are
	// stored without passwords. Settings is nil if the server had no source, and in the records of earlier releases.
	Settings *mysql.SourceConfig `json:"settings,omitempty"`
	// SettingsOnly means that the change is not continued. The next one takes the settings from here.
	SettingsOnly bool `json:"abandoned,omitempty"`
}

func (c SourceChange) isPending() bool { return c.Primary != "" && !c.SettingsOnly }

// mayHaveConfigured reports whether the change may have replaced the server's source with src.
func (c SourceChange) mayHaveConfigured(src *state.SourceStatus) bool {
	return c.Host == "" || c.Host == src.Host && c.Port == src.Port
}

// isChangeUnfinished reports whether a change of the source has begun, and must be continued. It need not if the server
// receives from another source again. If the receiver runs after a refusal, the change is continued only if the primary
// is already the source, and the refusal is not final.
func (s *Situation) isChangeUnfinished() bool {
	change := s.Intent.Change
	if !change.isPending() || s.Server.Writable() {
		return false
	}
	givenUp := s.isRefused() && (s.Memory.Refusal.Final || !s.sourceIsPrimary())
	return !runningThreads(s.Server).Receiver || change.mayHaveConfigured(s.Server.Source()) && !givenUp
}

// isHalfConfigured reports whether an unfinished change has replaced the source. The filters or the position may then be
// missing, so only that change starts the threads.
func (s *Situation) isHalfConfigured() bool {
	change, src := s.Intent.Change, s.Server.Source()
	return s.isChangeUnfinished() && change.Host != "" && (src == nil || change.mayHaveConfigured(src))
}

// settled returns the Intent without the parts that the server matches again, or that no longer apply.
func (s *Situation) settled(want Channel) Intent {
	i, obs, kept := s.Intent, s.Server, s.Hold.Kept
	switch {
	case !obs.Reachable:
		return i
	case isPromoted(obs) && i.For == RoleChange && obs.Source() != nil && !s.isSettledPrimary(): // the promotion may be undone
		return i
	case (isPromoted(obs) || len(obs.Sources) > 1) && kept.isEmpty():
		return Intent{}
	}

	if i.Stopped.Receiver && (s.isFailingOver() || want.Receiver == Off && want.ReceiverFor == RoleChange) {
		i.For = RoleChange // even if a job has stopped it first
	}
	i.Until = i.Until && (kept.Applier || want.RemoveUntil && mayRunUntil(obs))
	if want.Source.Node != "" && !s.isRefused() { // a statement of an earlier attempt may still be stopping a thread
		return i.trimmed()
	}
	if !s.isChangeUnfinished() && (obs.Source() != nil || i.Change.isPending()) {
		i.Change = SourceChange{}
	}

	restored := runningThreads(obs).without(Set{Receiver: want.Receiver == Off}).union(Set{Applier: s.applierStaysStopped()})
	if obs.Source() == nil && !i.Change.isPending() {
		restored = Both
	}
	if !i.Until && !s.Stopping {
		i.Stopped = i.Stopped.without(restored.without(kept))
	}
	undecided := s.Record == nil || s.isFailingOver()
	i.ReceiverWasStopped = i.ReceiverWasStopped && (undecided || s.wasAborted()) && (runningThreads(obs).Receiver || i.Change.isPending())
	return i.trimmed()
}

// withStopped returns i with threads that are about to be stopped. primary is the recorded primary's node.
func (i Intent) withStopped(threads Set, reason Holder, primary string) Intent {
	threads.Receiver = threads.Receiver && !i.ReceiverWasStopped
	if reason != "" && (i.For != RoleChange || !i.Stopped.Receiver) {
		i.For = reason
	}
	if threads.Receiver && !i.Stopped.Receiver {
		i.Primary = primary
	}
	i.Stopped = i.Stopped.union(threads)
	i.RetryApplier = i.RetryApplier || threads.Applier && reason.changesData()
	i.ForSemiSync = i.ForSemiSync || reason == SemiSync
	return i
}

// trimmed returns i without the details of what it no longer has.
func (i Intent) trimmed() Intent {
	if !i.Stopped.Receiver {
		i.Primary, i.ForSemiSync = "", false
	}
	i.RetryApplier = i.RetryApplier && i.Stopped.Applier
	if i == (Intent{For: i.For}) {
		return Intent{}
	}
	return i
}

// intentKey is the only key of threads.json. Earlier releases had one for each [Holder].
const intentKey Holder = "intent"

// updateIntent changes the Intent, and waits a moment until it is saved. If that fails, the change still applies, and
// [Reconciler.Run] saves it later. change runs under r.mu.
func (r *Reconciler) updateIntent(change func(Intent) Intent) {
	if r.setIntent(change) {
		_ = r.saveIntent(saveTimeout)
	}
}

// setIntent changes the Intent in memory, and reports whether it differs now.
func (r *Reconciler) setIntent(change func(Intent) Intent) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	before := r.intent
	r.intent = change(before).trimmed()
	return r.intent != before
}

// saveIntent returns nil once the Intent is on disk. Only then does it remove the files of earlier releases.
func (r *Reconciler) saveIntent(timeout time.Duration) error {
	err := r.intentFile.Commit(timeout, func(stored *map[Holder]Intent) {
		*stored = nil
		if intent := r.currentIntent(); intent != (Intent{}) {
			*stored = map[Holder]Intent{intentKey: intent}
		}
	})
	if err != nil {
		return err
	}
	return errors.Join(
		r.legacyRepoint.Commit(timeout, func(c *SourceChange) { *c = SourceChange{} }),
		r.legacyPassword.Commit(timeout, func(applier *bool) { *applier = false }))
}

func (r *Reconciler) currentIntent() Intent {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.intent
}

// Stopped returns the threads that resilver may have stopped, and will start again.
func (r *Reconciler) Stopped() Set { return r.currentIntent().Stopped }

// WantedRunning returns the threads that no operator has stopped.
func (r *Reconciler) WantedRunning(obs *state.Observation) Set {
	return startedThreads(obs).union(r.Stopped())
}

// RecordStopped notes that a job of an earlier sidecar process may have left these threads stopped.
func (r *Reconciler) RecordStopped(holder Holder, threads Set) {
	primary := r.primaryNode()
	r.updateIntent(func(i Intent) Intent { return i.withStopped(threads, holder, primary) })
}

// ForgetIntent leaves the server as it is. Call it once a rebuild has replaced or rewound the data: continuing a change of
// the source would let clients use the new data before it is verified.
func (r *Reconciler) ForgetIntent() { r.updateIntent(func(Intent) Intent { return Intent{} }) }

// KeepRemovedSettings saves the settings of a source that a job has removed, and could not configure again.
func (r *Reconciler) KeepRemovedSettings(primary string, settings mysql.SourceConfig) {
	settings = withoutLogins(settings)
	r.updateIntent(func(i Intent) Intent {
		i.Change = SourceChange{Primary: primary, Host: settings.Host, Port: settings.Port, Settings: &settings, SettingsOnly: true}
		return i
	})
}

// RemovedSettings returns the replica's settings that an unfinished change of the source has saved, or nil.
func (r *Reconciler) RemovedSettings() *mysql.SourceConfig {
	if settings := r.currentIntent().Change.Settings; settings != nil {
		return new(*settings)
	}
	return nil
}
