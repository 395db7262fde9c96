package replication

import (
	"context"
	"errors"
	"os"
	"testing"

	"resilver/watchdog/state"
)

func mariaDB(s *Situation)    { s.Server.Flavor, s.Server.Executed = "mariadb", "0-1-5" }
func unapplied(s *Situation)  { s.Server.Sources[0].Retrieved = "0-1-9" }
func connecting(s *Situation) { s.Server.Sources[0].Receiver.Running = state.ThreadConnecting }
func enabled(s *Situation)    { s.Server.SemiSync.ReplicaEnabled = true }

func describeStep(step Step) string {
	text := string(step.Kind)
	if step.Discards {
		text += ", discarding"
	}
	if step.CheckPrimary {
		text += ", checking"
	}
	if errors.Is(step.Why, ErrRelayLog) {
		text += " for the relay log"
	}
	return text
}

func TestNext(t *testing.T) {
	type given = []fact
	failed := func(steps ...Step) Have {
		have := Have{Confirmed: true, Postponed: map[Step]error{}}
		for _, step := range steps {
			have.Postponed[step] = os.ErrPermission
		}
		return have
	}
	var (
		confirmed = Have{Confirmed: true}
		noQuorum  = Have{Postponed: map[Step]error{{Kind: ConfirmRecord}: os.ErrDeadlineExceeded}}
		isBack    = Have{PrimaryIsBack: true}
		run       = func(context.Context) error { return nil }

		bothOn   = Channel{Receiver: On, Applier: On}
		failover = Channel{Receiver: Off, ReceiverFor: RoleChange, Applier: On, KeepRelayLog: true}
		repoint  = Channel{Source: Source{Node: "db2", For: RoleChange}, Receiver: On, SemiSync: Off}
		noUntil  = Channel{RemoveUntil: true, Receiver: On, Applier: On}
		until    = Channel{Command: Command{Run: run, Until: true}}
		early    = Channel{ConnectEarly: true}
		change   = Step{Kind: ChangeSource, For: RoleChange}
	)

	for _, c := range []struct {
		rule   string
		want   Channel
		server given
		have   Have
		step   string
	}{
		{"a server that matches needs nothing", bothOn, nil, Have{}, ""},
		{"an unreachable server gets no statement", bothOn, given{func(s *Situation) { s.Server.Reachable = false }}, Have{}, "wait"},

		// Starting.
		{"the applier starts first", bothOn, given{stopped(Both)}, Have{}, "start the SQL thread"},
		{"then the receiver", bothOn, given{stopped(receiver)}, Have{}, "start the I/O thread"},
		{"a step that has failed does not hold up the others", bothOn, given{stopped(Both)}, failed(Step{Kind: StartApplier}), "start the I/O thread"},
		{"MySQL keeps its relay log", bothOn, given{stopped(Both), unapplied}, Have{}, "start the SQL thread"},
		{"MariaDB keeps it while a thread runs", bothOn, given{mariaDB, stopped(applier), unapplied}, Have{}, "start the SQL thread"},
		{"and otherwise discards it", bothOn, given{mariaDB, stopped(Both), unapplied}, Have{}, "start the SQL thread, discarding"},
		{"which a failover forbids", failover, given{mariaDB, stopped(Both), unapplied}, confirmed, "wait for the relay log"},
		{"unless it is applied", failover, given{mariaDB, stopped(Both)}, confirmed, "start the SQL thread"},

		// Role changes.
		{"what follows from the record needs a quorum", failover, nil, Have{}, "confirm the primary"},
		{"without one, only the other steps are taken", failover, given{stopped(applier)}, noQuorum, "start the SQL thread"},
		{"a failover stops the receiver before all else", failover, given{stopped(applier)}, confirmed, "stop the I/O thread"},
		{"MariaDB's applier must run for that", failover, given{mariaDB, stopped(applier)}, confirmed, "start the SQL thread"},
		{"or the receiver keeps running", Channel{Receiver: Off}, given{mariaDB, stopped(applier)}, confirmed, "wait for the relay log"},
		{"the receiver that it has stopped needs a quorum to start", Channel{Receiver: On, ReceiverFor: RoleChange}, given{stopped(receiver)}, noQuorum, "wait"},
		{"the source is changed before the old connection is touched", repoint, given{acknowledging}, confirmed, "repoint to the primary"},
		{"if that fails, the old source is not acknowledged", repoint, given{enabled, stopped(receiver)}, failed(change), "turn semi-sync off"},
		{"before the receiver goes back to it", repoint, given{enabled, stopped(receiver)}, failed(change, Step{Kind: SemiSyncOff}), "wait"},
		{"which it then does", repoint, given{stopped(receiver)}, failed(change), "start the I/O thread"},
		{"a job that changes data ends first", Channel{Source: Source{Node: "db2", HeldBy: Repair}}, nil, confirmed, "wait"},
		{"a rejoin needs no quorum", Channel{Source: Source{Node: "db2", Asked: true}}, nil, Have{}, "repoint to the primary"},

		// Semi-sync.
		{"only a new connection uses the setting", Channel{SemiSync: On}, nil, confirmed, "stop the I/O thread"},
		{"which is changed while the receiver is stopped", Channel{SemiSync: On, Receiver: On}, given{stopped(receiver)}, confirmed, "turn semi-sync on"},
		{"the same goes for turning it off", Channel{SemiSync: Off}, given{acknowledging}, confirmed, "stop the I/O thread"},
		{"a receiver that has not connected is not restarted", Channel{SemiSync: On}, given{connecting}, confirmed, "turn semi-sync on"},
		{"nor one that may not be started again", Channel{SemiSync: Off, Receiver: NotOn}, given{acknowledging}, confirmed, "turn semi-sync off"},
		{"an operator's setting waits for that restart", Channel{SemiSync: On, SemiSyncOnce: true, Receiver: NotOn}, nil, confirmed, ""},
		{"a receiver is not restarted if the setting cannot be changed", Channel{SemiSync: On}, nil, failed(Step{Kind: SemiSyncOn}), "wait"},
		{"a new connection gets time to negotiate", Channel{SemiSync: On}, given{enabled}, Have{Confirmed: true, Negotiating: true}, ""},
		{"and is restarted if that has failed", Channel{SemiSync: On}, given{enabled}, confirmed, "stop the I/O thread"},
		{"the source side is off on a replica", Channel{SemiSync: Off}, given{func(s *Situation) { s.Server.SemiSync.On = true }}, confirmed, "turn semi-sync off"},
		{"beside a stopped applier, MariaDB must refetch", Channel{SemiSync: Off, RefetchForSemiSync: true}, given{mariaDB, acknowledging, stopped(applier)}, confirmed, "stop the I/O thread, discarding"},
		{"or only the setting changes", Channel{SemiSync: Off}, given{mariaDB, acknowledging, stopped(applier)}, confirmed, "turn semi-sync off"},

		// UNTIL.
		{"MySQL runs a job's UNTIL at once", until, given{unapplied}, Have{}, "run the statement of a job"},
		{"MariaDB stops both threads for it, so the receiver stops first", until, given{mariaDB, unapplied}, Have{}, "stop the I/O thread"},
		{"and the applier finishes the relay log", until, given{mariaDB, unapplied, stopped(receiver)}, Have{}, "wait for the relay log"},
		{"before the statement runs", until, given{mariaDB, stopped(receiver)}, Have{}, "run the statement of a job"},
		{"a failed applier cannot, so the source must resend it", until, given{mariaDB, unapplied, applierFailed}, Have{}, "run the statement of a job, discarding"},
		{"only a stop removes an UNTIL", noUntil, nil, Have{}, "stop the SQL thread"},
		{"MySQL would wait for a dead source meanwhile", noUntil, given{connecting}, Have{}, "stop the I/O thread"},
		{"no thread starts before that", noUntil, given{mariaDB, unapplied, stopped(receiver)}, Have{}, "wait for the relay log"},
		{"MariaDB's receiver has the UNTIL too", noUntil, given{mariaDB, stopped(applier)}, Have{}, "stop the I/O thread"},

		// A restarted primary.
		{"a waiting receiver is restarted once the primary is back", early, given{connecting}, isBack, "stop the I/O thread, checking"},
		{"not before", early, given{connecting}, Have{}, ""},
		{"not if its login was refused", early, given{connecting, func(s *Situation) { s.Server.Sources[0].Receiver.Errno = 1045 }}, isBack, ""},
		{"but if its handshake was cut short", early, given{connecting, func(s *Situation) { s.Server.Sources[0].Receiver.Errno = 2026 }}, isBack, "stop the I/O thread, checking"},
		{"not if MariaDB would discard its relay log", early, given{mariaDB, connecting, stopped(applier)}, isBack, ""},
	} {
		c.have.Server = situation(c.server...).Server
		if got := describeStep(Next(c.want, c.have)); got != c.step {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.step)
		}
	}
}
