package replication

import (
	"cmp"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Situation is everything that [Want] decides from.
type Situation struct {
	Node           string
	Record         *state.PrimaryRecord // nil if it is not known yet
	PrimaryAddress string               // of the recorded primary's mysqld
	Standing       Standing
	Intent         Intent
	Memory         Memory
	Hold           Need // of the active hold
	Server         *state.Observation
	Stopping       bool // a STOP REPLICA that has timed out, or outlived its sidecar, may still stop a running thread
}

// Standing is what the other parts of the sidecar are doing with the node.
type Standing struct {
	// Demoting is set while package role may still have to stop writes on this former primary.
	Demoting bool
	// MayRejoin is set if this former primary runs no events, and cannot have lost rows in a crash.
	MayRejoin bool
	// PredatesRestore is set if only a rebuild can make the server a replica again.
	PredatesRestore bool
	// LeftSemiSync is set while a job keeps the replica out of managed semi-sync.
	LeftSemiSync bool
	// Rebuilding is set during a rebuild, and OutOfService once that controls the server.
	Rebuilding, OutOfService bool
	// Paused is set by `resilver pause`, and in observe mode.
	Paused bool
}

// Goal is the state that a thread or a setting should have.
type Goal int

// The goals. NotOn is like AsIs, but also forbids restarting a thread.
const (
	AsIs Goal = iota
	On
	Off
	NotOn
)

// Channel is the replication that a server should have.
type Channel struct {
	// Source is zero if the server should keep its source. The other fields are about the source that it has now.
	Source            Source
	Receiver, Applier Goal
	SemiSync          Goal
	// ReceiverFor says why Receiver is Off, or why resilver had stopped it.
	ReceiverFor Holder
	// SemiSyncOnce means that the goal ends once the setting is on. So it is not changed beside a connection.
	SemiSyncOnce bool
	// Command is a job's statement.
	Command Command
	// RemoveUntil is set if the applier may be running towards a position at which it stops.
	RemoveUntil bool
	// KeepRelayLog forbids discarding unapplied transactions, even if the source could send them again.
	KeepRelayLog bool
	// RefetchForSemiSync allows discarding them to change semi-sync.
	RefetchForSemiSync bool
	// CheckPrimary means that the primary may have lost transactions that this replica has.
	CheckPrimary bool
	// ConnectEarly means that the receiver should not wait for its next attempt to connect.
	ConnectEarly bool
}

// Source is a source to which the server should be repointed.
type Source struct {
	Node string
	For  Holder
	// Options say what a role change tolerates. Without ForRoleChange, the channel is configured from scratch.
	Options       model.RepointOptions
	ForRoleChange bool
	// SemiSync is the setting with which the receiver connects.
	SemiSync Goal
	// Asked is set if the active hold needs this change. Otherwise HeldBy names a job that the change must wait for.
	Asked  bool
	HeldBy Holder
}

// Want returns the replication that the server should have. It does no I/O.
func Want(s *Situation) Channel {
	want := Channel{
		Source:       s.wantedSource(),
		Applier:      s.wantedApplier(),
		SemiSync:     s.wantedSemiSync(),
		Command:      s.Hold.Command,
		RemoveUntil:  s.Intent.Until && !s.Hold.Kept.Applier && !s.Server.Writable(),
		KeepRelayLog: s.isFailingOver() || s.isLeftBehind(),
		CheckPrimary: s.Intent.For == RoleChange && s.Record.ChangeInProgress() && s.sourceIsPrimary(),
		ConnectEarly: s.mayConnectEarly(),
	}
	want.Receiver, want.ReceiverFor = s.wantedReceiver()
	want.SemiSyncOnce = want.SemiSync == On && s.Record.SemiSync == nil

	// A job may start the applier at any time. A replica that is relied upon must not lose its relay log in order to join.
	reliedOn := want.SemiSync == On && s.Record.ManagedSemiSync().ReliesOnRelayLog(s.Node)
	want.RefetchForSemiSync = !want.KeepRelayLog && s.Hold.Holder == "" && !reliedOn
	return want
}

// wantedSource returns the source that a job has asked for, or else the primary if the server should be repointed to it.
func (s *Situation) wantedSource() Source {
	if s.Hold.Source != "" {
		return s.askedSource()
	}

	stage := s.Record.Stage()
	switch {
	case !s.isReplica(), s.Server.Writable(), waitsForDisk(s.Server), s.Standing.PredatesRestore:
		return Source{}
	case s.Record.ChangeInProgress() && stage != state.StagePromoting: // the next primary is not known yet
		return Source{}
	case !s.needsPrimary(), s.isRefused() && !s.mayTryAgain():
		return Source{}
	}

	to := Source{Node: s.Record.Node, For: RoleChange, ForRoleChange: true, SemiSync: cmp.Or(s.semiSyncAtPrimary(), s.semiSyncOfFormerPrimary())}
	to.Options.KeepErrant = stage != "" && s.Record.RoleChange.From != s.Node
	if change := s.Intent.Change; s.isChangeUnfinished() && change.Repoint == nil {
		to.For, to.ForRoleChange, to.Options.KeepErrant = Repoint, false, false
	} else if s.isChangeUnfinished() && change.Host != "" {
		to.Options.KeepErrant = change.Repoint.KeepErrant
	}
	if to.ForRoleChange && s.Record.LastFailover().LeftOnlyUnacknowledged() && s.Record.RoleChange.AbortReason == "" {
		to.Options.UnacknowledgedFrom = s.Record.RoleChange.FromServer
	}
	to.Options.LeaveApplierStopped = to.ForRoleChange && s.operatorStoppedApplier()
	if !s.Hold.isRevocable() {
		to.HeldBy = s.Hold.Holder
	}
	return to
}

// askedSource returns the source of a rejoin, or of a candidate that catches up from another replica. Both start both
// threads, unless a change that has removed the source found the applier stopped.
func (s *Situation) askedSource() Source {
	to := Source{Node: s.Hold.Source, For: s.Hold.Holder, Asked: true, ForRoleChange: s.Hold.Holder == RoleChange}
	to.Options.KeepErrant, to.SemiSync = to.ForRoleChange, s.semiSyncOfFormerPrimary()
	if s.Server.Source() == nil && s.operatorStoppedApplier() {
		to.ForRoleChange, to.Options.LeaveApplierStopped = true, true
	}
	return to
}

// needsPrimary reports whether the server is to be repointed to the primary. A replica whose receiver an operator has
// stopped is repointed only once that thread is started again.
func (s *Situation) needsPrimary() bool {
	switch {
	case s.isChangeUnfinished():
		return true
	case len(s.Server.Sources) == 0:
		return s.Standing.MayRejoin && s.Server.ServerUUID == s.replacedServer()
	}
	return s.isLeftBehind() && s.isReceiving()
}

// isReceiving reports whether the receiver runs, or would if it were not for resilver or a failed primary.
func (s *Situation) isReceiving() bool {
	gaveUp := failedThreads(s.Server).Receiver && s.Record.LastFailover() != nil && !s.isRefused()
	receives := s.Intent.Stopped.Receiver || runningThreads(s.Server).Receiver || gaveUp
	return receives && !s.Intent.ReceiverWasStopped && s.canFollow()
}

// canFollow reports whether the replica is positioned by GTID. One that is not is repointed only if it has lost its
// source in a failover.
func (s *Situation) canFollow() bool {
	return s.Server.Source() != nil && (s.Server.Source().AutoPosition || s.Intent.For == RoleChange && s.Intent.Stopped.Receiver)
}

// mayTryAgain reports whether a refused change is repeated now. That must not get in the way of a job or an operator who
// heals the server. But a pause does not leave a change half done.
func (s *Situation) mayTryAgain() bool {
	paused := s.Standing.Paused && !s.isHalfConfigured()
	return !s.Memory.Refusal.Final && !paused && !s.Standing.Rebuilding && s.Hold.Holder == ""
}

// operatorStoppedApplier reports whether the applier was stopped on purpose, and not by resilver.
func (s *Situation) operatorStoppedApplier() bool {
	if s.Server.Source() == nil {
		return s.Intent.Change.Repoint != nil && s.Intent.Change.Repoint.LeaveApplierStopped
	}
	return !startedThreads(s.Server).union(s.Intent.Stopped).Applier
}

// wantedReceiver returns the goal of the receiver, and the reason.
func (s *Situation) wantedReceiver() (Goal, Holder) {
	// A replica that cannot be repointed goes back to its source, so that the watchdog sees the fault and can heal it.
	awaitsRepoint := (s.isLeftBehind() && s.canFollow() || s.isChangeUnfinished()) && !s.isRefused() && !s.Server.Writable()
	// A restore stops the receiver only once the primary is fenced: commits that wait for this replica would keep the
	// primary from becoming read-only.
	restore := s.Record.Restoring()
	restored := s.Standing.PredatesRestore || restore != nil && restore.Fenced

	switch {
	case s.Hold.StopReceiver:
		return Off, s.Hold.Holder
	case s.Hold.Source != "":
		return NotOn, ""
	case !s.isReplica():
	case restored:
		return Off, RoleChange
	case s.isFailingOver() && ReceivesFrom(s.Record.ServerUUID, s.Server):
		return Off, RoleChange
	case s.Intent.ReceiverWasStopped && s.wasAborted() && !s.isChangeUnfinished():
		return Off, RoleChange
	case awaitsRepoint && s.sourceMayBeWritable() && s.isReceiving():
		return Off, RoleChange
	}

	switch {
	case s.mustNotStart(), s.isFailingOver(), awaitsRepoint, s.Hold.Kept.Receiver, restored && s.Intent.For == RoleChange:
		return NotOn, ""
	case s.Intent.Stopped.Receiver:
		return On, s.Intent.For
	}
	return AsIs, ""
}

// wantedApplier returns On if resilver has stopped the applier, and no longer needs that.
func (s *Situation) wantedApplier() Goal {
	if !s.Intent.Stopped.Applier || s.Hold.Kept.Applier || s.mustNotStart() || s.applierStaysStopped() {
		return AsIs
	}
	return On
}

// applierStaysStopped reports whether resilver leaves the applier stopped even if it has stopped that thread itself. An
// applier's error is for the watchdog to judge.
func (s *Situation) applierStaysStopped() bool {
	return s.Server.Writable() || failedThreads(s.Server).Applier && !s.Intent.RetryApplier
}

// mustNotStart reports whether neither thread may be started.
func (s *Situation) mustNotStart() bool {
	if s.Record == nil {
		return s.Intent.Primary != "" || isPromoted(s.Server) || s.isHalfConfigured() // the primary may have changed
	}
	beingPromoted := s.Record.Node == s.Node && s.Record.ChangeInProgress()
	return beingPromoted || isPromoted(s.Server) || s.isHalfConfigured()
}

// wantedSemiSync returns whether the server should acknowledge the commits of the source that it has now. Only those of
// the recorded primary are acknowledged: a failed primary that was merely suspended is writable for a moment when it
// resumes.
func (s *Situation) wantedSemiSync() Goal {
	record, src := s.Record, s.Server.Source()
	if record == nil || record.Node == s.Node || s.isFailingOver() || s.Standing.Demoting {
		return AsIs
	}

	if managed := record.SemiSync; managed != nil {
		otherSource := s.isLeftBehind() || src != nil && src.UUID != "" && src.UUID != record.ServerUUID
		switch goal := s.semiSyncAtPrimary(); {
		case s.Standing.LeftSemiSync:
			return AsIs
		case goal == Off, otherSource:
			return Off
		case s.Standing.OutOfService:
			return AsIs
		}
		return On
	}

	switch {
	case s.Standing.OutOfService, s.Hold.Seized, isPromoted(s.Server), src == nil:
	case record.ChangeInProgress() && record.Stage() != state.StagePromoting:
	case s.isLeftBehind() && s.Server.SemiSync.ReplicaEnabled:
		return Off
	case !s.isLeftBehind() && s.owesSemiSync() && !s.Server.Writable():
		return s.semiSyncAtPrimary()
	}
	return AsIs
}

// semiSyncAtPrimary returns whether the server should acknowledge commits once the recorded primary is its source.
func (s *Situation) semiSyncAtPrimary() Goal {
	server := s.Server.SemiSync
	switch managed := s.Record.SemiSync; {
	case managed != nil && managed.MustAcknowledge(s.Node) && server.HasPlugins():
		return On
	case managed != nil:
		return Off
	case server.ReplicaVariable != "" && (s.Memory.SemiSyncOwed || s.isListedForSemiSync()):
		return On
	}
	return AsIs
}

// semiSyncOfFormerPrimary returns a former primary's current rpl_semi_sync_replica_enabled as a goal, if it still has
// rpl_semi_sync_source_enabled on. Applying any goal turns the latter off; otherwise the applier would wait for
// acknowledgements that never come.
func (s *Situation) semiSyncOfFormerPrimary() Goal {
	switch server := s.Server.SemiSync; {
	case !server.On, s.Server.Source() != nil, s.Intent.Change.Settings != nil:
		return AsIs
	case server.ReplicaEnabled:
		return On
	}
	return Off
}

// isListedForSemiSync reports whether the last role change counts on this replica for the operator's semi-sync.
func (s *Situation) isListedForSemiSync() bool {
	return s.Record.Stage() != "" && slices.Contains(s.Record.RoleChange.SemiSyncReplicas, s.Node)
}

// owesSemiSync reports whether resilver has to turn the operator's semi-sync on. For a role change it does so once for
// each mysqld process, whose option file may not.
func (s *Situation) owesSemiSync() bool {
	listed := s.isListedForSemiSync() && s.Record.PromotedByResilver()
	setFor := state.Run{RunID: s.Memory.SemiSyncRun, ServerStart: s.Memory.SemiSyncSetFor}
	return s.Memory.SemiSyncOwed || listed && !setFor.Same(s.Server.Run())
}

// mayConnectEarly reports whether resilver cuts the receiver's wait for the primary short. By default that wait is 60 s,
// and a semi-sync primary commits nothing meanwhile. So a pause does not apply while resilver manages semi-sync.
func (s *Situation) mayConnectEarly() bool {
	if !s.isReplica() || s.Record.ChangeInProgress() || !s.sourceIsPrimary() || s.Server.Writable() {
		return false
	}
	paused := s.Standing.Paused && s.Record.SemiSync == nil
	return s.Server.Source().AutoPosition && !paused && !s.Standing.Rebuilding && s.Hold.Holder != Scan
}

// isReplica reports whether another node is the primary, and this server's replication has to match that.
func (s *Situation) isReplica() bool {
	return s.Record != nil && s.Record.Node != s.Node && !s.Standing.OutOfService && !s.Standing.Demoting
}

func (s *Situation) isSettledPrimary() bool {
	return s.Record != nil && s.Record.Node == s.Node && !s.Record.ChangeInProgress()
}

func (s *Situation) wasAborted() bool {
	return s.Record.Stage() != "" && s.Record.RoleChange.AbortReason != ""
}

func (s *Situation) isFailingOver() bool { return s.Record.Stage() == state.StageLeaseExpiring }

// sourceIsPrimary reports whether the server's source is the recorded primary. MariaDB does not identify a source that
// it has not reached since it started, so the address decides then.
func (s *Situation) sourceIsPrimary() bool {
	src := s.Server.Source()
	switch {
	case src == nil, s.Record == nil:
		return false
	case src.UUID != "":
		return src.UUID == s.Record.ServerUUID
	}
	return src.Address() == s.PrimaryAddress || s.Memory.Followed == Followed{Address: src.Address(), Server: s.Record.ServerUUID}
}

// sourceMayBeWritable reports whether the replica is left behind on a former primary that may not have stepped down.
func (s *Situation) sourceMayBeWritable() bool {
	switchedOver := s.Record.Stage() != "" && s.Record.LastFailover() == nil && s.Record.RoleChange.FromServer == s.Memory.Followed.Server
	return s.isLeftBehind() && !switchedOver
}
