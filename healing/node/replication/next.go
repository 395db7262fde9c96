package replication

import (
	"cmp"
	"errors"

	"resilver/watchdog/state"
)

// Kind is what a [Step] does.
type Kind string

// The kinds of steps.
const (
	Done          Kind = ""
	Wait          Kind = "wait"
	ConfirmRecord Kind = "confirm the primary"
	StopReceiver  Kind = "stop the I/O thread"
	StopApplier   Kind = "stop the SQL thread"
	StopBoth      Kind = "stop replication"
	StartReceiver Kind = "start the I/O thread"
	StartApplier  Kind = "start the SQL thread"
	SemiSyncOn    Kind = "turn semi-sync on"
	SemiSyncOff   Kind = "turn semi-sync off"
	ChangeSource  Kind = "repoint to the primary"
	RunCommand    Kind = "run the statement of a job"
	Remember      Kind = "save the source"
)

// Step is one change of the server.
type Step struct {
	Kind Kind
	For  Holder // why a thread is or was stopped, or the source changed
	// Discards means that the relay log is lost, so the source must be able to send it again.
	Discards bool
	// CheckPrimary means that the primary must have everything that this replica has received.
	CheckPrimary bool
	// Why is set for Wait.
	Why error
}

// Have is what is known about the server.
type Have struct {
	Server *state.Observation
	// Confirmed is set if a quorum has just confirmed the primary record.
	Confirmed bool
	// Postponed has the steps that have failed lately, with their errors.
	Postponed map[Step]error
	// Negotiating is set for a while after the receiver has connected: it reports that before semi-sync is agreed.
	Negotiating bool
	// PrimaryIsBack is set if the primary has just accepted a login with the replica's account.
	PrimaryIsBack bool
	// UnsavedMemory is set if the [Memory] on disk is out of date.
	UnsavedMemory bool
}

// rule returns the step that one aspect of a [Channel] needs, or the zero Step.
type rule func(want Channel, have Have) Step

// rules are in the order of urgency.
var rules = []rule{
	runCommand, stopReceiver, removeUntil, changeSource, startApplier,
	stopForSemiSync, setSemiSync, startReceiver, connectEarly, remember,
}

// Next returns the step that brings the server closer to want. That is [Done] if the server matches, and [Wait] if
// nothing can be done now. It does no I/O.
func Next(want Channel, have Have) Step {
	if !have.Server.Reachable && !want.Command.Blind {
		return wait(errors.New("mysqld is unreachable: " + have.Server.Err))
	}

	var why error
	for _, rule := range rules {
		step := rule(want, have)
		if step.needsQuorum(want) && !have.Confirmed && have.Postponed[step] == nil {
			step = Step{Kind: ConfirmRecord}
		}

		switch postponed := have.Postponed[step]; {
		case step.Kind == Done:
		case step.Kind == Wait, postponed != nil:
			why = cmp.Or(why, step.Why, postponed)
		default:
			return step
		}
	}

	if why != nil {
		return wait(why)
	}
	return Step{}
}

func wait(why error) Step { return Step{Kind: Wait, Why: why} }

// needsQuorum reports whether the step follows from the primary record. The local copy of that may be out of date.
func (s Step) needsQuorum(want Channel) bool {
	switch s.Kind {
	case SemiSyncOn, SemiSyncOff, Remember:
		return true
	case ChangeSource:
		return !want.Source.Asked
	case StopReceiver:
		return s.For == RoleChange || s.For == SemiSync
	case StartReceiver:
		return s.For == RoleChange
	default:
		return false
	}
}

func runCommand(want Channel, have Have) Step {
	step := Step{Kind: RunCommand}
	switch {
	case want.Command.Run == nil:
		return Step{}
	case want.Command.Until && isMariaDB(have.Server): // it stops both threads
		return afterRelayLog(step, want, have)
	}
	return step
}

func stopReceiver(want Channel, have Have) Step {
	switch {
	case want.Receiver != Off, !runningThreads(have.Server).Receiver:
		return Step{}
	case MustKeepReceiving(have.Server):
		return wait(ErrRelayLog)
	case waitsForDisk(have.Server):
		return wait(errors.New("the I/O thread is waiting for disk space"))
	}
	return Step{Kind: StopReceiver, For: want.ReceiverFor}
}

// removeUntil stops the threads that may have an UNTIL condition. Nothing else removes it.
func removeUntil(want Channel, have Have) Step {
	obs := have.Server
	switch {
	case !want.RemoveUntil, !mayRunUntil(obs):
		return Step{}
	case !runningThreads(obs).Applier:
		return Step{Kind: StopReceiver}
	case isMariaDB(obs):
		return afterRelayLog(Step{Kind: StopBoth}, want, have)
	case obs.Source().Receiver.Running == state.ThreadRunning && want.Receiver != Off:
		return Step{Kind: StopApplier} // semi-sync commits may be waiting for the receiver
	case runningThreads(obs).Receiver:
		return Step{Kind: StopReceiver} // or MySQL would wait for the rest of a transaction from a dead source
	}
	return Step{Kind: StopBoth}
}

// mayRunUntil reports whether a thread runs that START REPLICA UNTIL applies to. On MariaDB that includes the receiver,
// unless the relay log has to be applied first.
func mayRunUntil(obs *state.Observation) bool {
	running := runningThreads(obs)
	return running.Applier || isMariaDB(obs) && running.Receiver && isRelayLogApplied(obs)
}

// afterRelayLog returns last, a step that stops both of MariaDB's threads, once the applier has finished the relay log.
func afterRelayLog(last Step, want Channel, have Have) Step {
	switch running := runningThreads(have.Server); {
	case running == Both:
		return Step{Kind: StopReceiver}
	case have.Server.Source() == nil, !running.Receiver && isRelayLogApplied(have.Server):
		return last
	case running.Applier:
		return wait(errStillApplying)
	}
	return discarding(last, want)
}

// discarding marks a step that loses the relay log, or waits if that must be kept.
func discarding(step Step, want Channel) Step {
	if want.KeepRelayLog {
		return wait(ErrRelayLog)
	}
	step.Discards = true
	return step
}

func changeSource(want Channel, _ Have) Step {
	switch to := want.Source; {
	case to.Node == "":
		return Step{}
	case to.HeldBy != "":
		return wait(heldError(to.HeldBy))
	}
	return Step{Kind: ChangeSource, For: want.Source.For}
}

func startApplier(want Channel, have Have) Step {
	if want.Applier != On || runningThreads(have.Server).Applier {
		return Step{}
	}
	return start(Step{Kind: StartApplier}, want, have)
}

func startReceiver(want Channel, have Have) Step {
	switch {
	case want.Receiver != On, runningThreads(have.Server).Receiver:
		return Step{}
	case want.SemiSync == Off && have.Server.SemiSync.ReplicaEnabled: // setSemiSync is waiting, or has failed
		return Step{}
	}
	return start(Step{Kind: StartReceiver, For: want.ReceiverFor, CheckPrimary: want.CheckPrimary}, want, have)
}

// start returns a step that starts a thread, with what MariaDB's relay log requires.
func start(step Step, want Channel, have Have) Step {
	obs := have.Server
	switch {
	case obs.Source() == nil, want.RemoveUntil && mayRunUntil(obs):
		return Step{}
	case isMariaDB(obs) && obs.Source().BothStopped() && !isRelayLogApplied(obs):
		return discarding(step, want)
	}
	return step
}

// stopForSemiSync stops a receiver whose connection acknowledges commits although it should not, or the reverse. Only a
// new connection uses the setting.
func stopForSemiSync(want Channel, have Have) Step {
	obs := have.Server
	set := semiSyncStep(want.SemiSync, obs)

	var stale bool
	switch acknowledges := obs.SemiSync.Replica; want.SemiSync {
	case Off:
		stale = acknowledges
	case On:
		stale = isConnected(obs) && !acknowledges && (set.Kind != Done || !have.Negotiating)
	default:
	}

	step := Step{Kind: StopReceiver, For: SemiSync, Discards: MustKeepReceiving(obs)}
	mayRestart := runningThreads(obs).Receiver && want.Receiver != NotOn && want.Receiver != Off && !waitsForDisk(obs)
	if !stale || !mayRestart || have.Postponed[set] != nil || step.Discards && !want.RefetchForSemiSync {
		return Step{}
	}
	return step
}

func setSemiSync(want Channel, have Have) Step {
	if want.SemiSyncOnce && isConnected(have.Server) && !have.Server.SemiSync.Replica {
		return Step{}
	}
	return semiSyncStep(want.SemiSync, have.Server)
}

// semiSyncStep returns the step that gives the server this setting. That also turns the source side off, for which the
// applier of a read-only server would wait.
func semiSyncStep(goal Goal, obs *state.Observation) Step {
	sourceSide := obs.SemiSync.On && !obs.Writable()
	switch enabled := obs.SemiSync.ReplicaEnabled; {
	case goal == On && (!enabled || sourceSide):
		return Step{Kind: SemiSyncOn}
	case goal == Off && (enabled || sourceSide):
		return Step{Kind: SemiSyncOff}
	}
	return Step{}
}

// connectEarly stops a receiver that waits for its next attempt although the primary is back. It leaves one alone whose
// login was refused, because more attempts could lock the account.
func connectEarly(want Channel, have Have) Step {
	obs := have.Server
	waits := obs.Source() != nil && obs.Source().Receiver.Running == state.ThreadConnecting
	mayRestart := want.Receiver != NotOn && want.Receiver != Off && !MustKeepReceiving(obs)
	if !want.ConnectEarly || !have.PrimaryIsBack || !waits || !mayRestart || state.AccountRefused(*obs) {
		return Step{}
	}
	return earlyReconnect
}

var earlyReconnect = Step{Kind: StopReceiver, For: Reconnect, CheckPrimary: true}

func remember(_ Channel, have Have) Step {
	if !have.UnsavedMemory {
		return Step{}
	}
	return Step{Kind: Remember}
}
