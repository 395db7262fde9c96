package replication

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// fact changes a Situation. All begin with db3, a healthy MySQL replica of the primary db1. A server's UUID is its
// node's name.
type fact func(*Situation)

func situation(facts ...fact) *Situation {
	running := state.ThreadStatus{Running: state.ThreadRunning}
	s := &Situation{
		Node:           "db3",
		Record:         &state.PrimaryRecord{Node: "db1", ServerUUID: "db1"},
		PrimaryAddress: "db1:0",
		Memory:         Memory{Followed: Followed{Address: "db1:0", Server: "db1"}},
		Server: &state.Observation{
			Reachable: true, ReadOnly: true, Flavor: "mysql", ServerUUID: "db3", StartedAt: time.Unix(1e9, 0),
			Sources:  []state.SourceStatus{{Host: "db1", UUID: "db1", AutoPosition: true, Receiver: running, Applier: running}},
			SemiSync: state.SemiSync{SourceVariable: "source", ReplicaVariable: "replica"},
		},
	}
	for _, apply := range facts {
		apply(s)
	}
	return s
}

// The cluster.

func roleChange(stage state.Stage, to string, failover *state.Failover) fact {
	return func(s *Situation) {
		old := *s.Record
		s.Record.Epoch++
		s.Record.RoleChange = &state.RoleChange{
			Stage: stage, From: old.Node, FromServer: old.ServerUUID, To: to, StartEpoch: s.Record.Epoch, Failover: failover,
		}
		if stage == state.StagePromoting || stage == state.StageDone {
			s.Record.Node, s.Record.ServerUUID, s.PrimaryAddress = to, to, to+":0"
		}
	}
}

func switchedTo(node string) fact   { return roleChange(state.StageDone, node, nil) }
func failedOverTo(node string) fact { return roleChange(state.StageDone, node, &state.Failover{}) }

var (
	switchingOver = roleChange(state.StageDemoting, "db2", nil)
	failingOver   = roleChange(state.StageLeaseExpiring, "db2", &state.Failover{})
	beingPromoted = roleChange(state.StagePromoting, "db3", &state.Failover{})
)

func aborted(stage state.Stage) fact {
	return func(s *Situation) { s.Record.RoleChange.Stage, s.Record.RoleChange.AbortReason = stage, "db1 is back" }
}

func promotedByOperator(s *Situation) {
	s.Record, s.PrimaryAddress = &state.PrimaryRecord{Node: "db2", ServerUUID: "db2", SemiSync: s.Record.SemiSync}, "db2:0"
}

func restoring(fenced bool) fact {
	return func(s *Situation) {
		s.Record.RoleChange = &state.RoleChange{Stage: state.StageRestoring, Restore: &state.RestoreStep{Fenced: fenced}}
	}
}

func managed(acknowledgers ...state.Acknowledger) fact {
	return func(s *Situation) { s.Record.SemiSync = &state.ManagedSemiSync{Acknowledgers: acknowledgers} }
}

func standing(standing Standing) fact { return func(s *Situation) { s.Standing = standing } }
func recordUnknown(s *Situation)      { s.Record = nil }
func countedOn(s *Situation)          { s.Record.RoleChange.SemiSyncReplicas = []string{"db3"} }

// The server.

func source(node string) fact {
	return func(s *Situation) { s.Server.Sources[0].Host, s.Server.Sources[0].UUID = node, node }
}

func stopped(threads Set) fact {
	return func(s *Situation) {
		if threads.Receiver {
			s.Server.Sources[0].Receiver.Running = state.ThreadStopped
		}
		if threads.Applier {
			s.Server.Sources[0].Applier.Running = state.ThreadStopped
		}
	}
}

var (
	receiver = Set{Receiver: true}
	applier  = Set{Applier: true}
)

func noSource(s *Situation)       { s.Server.Sources = nil }
func unidentified(s *Situation)   { s.Server.Sources[0].UUID = "" }
func writable(s *Situation)       { s.Server.ReadOnly = false }
func byFilePosition(s *Situation) { s.Server.Sources[0].AutoPosition = false }
func acknowledging(s *Situation) {
	s.Server.SemiSync.ReplicaEnabled, s.Server.SemiSync.Replica = true, true
}
func waitsForReplicas(s *Situation) { s.Server.SemiSync.On = true }
func receiverFailed(s *Situation) {
	s.Server.Sources[0].Receiver = state.ThreadStatus{Running: state.ThreadStopped, Errno: 2003}
}

func applierFailed(s *Situation) {
	s.Server.Sources[0].Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: 1062}
}

func wasPrimary(s *Situation) {
	s.Record.Node, s.Record.ServerUUID, s.Server.Sources, s.Memory = "db3", "db3", nil, Memory{}
}

// What resilver has done.

func stoppedFor(holder Holder, threads Set) fact {
	return func(s *Situation) {
		stopped(threads)(s)
		s.Intent = s.Intent.withStopped(threads, holder, s.Record.Node)
	}
}

func settled(s *Situation) { s.Intent = s.settled(Want(s)) }

func hold(need Need) fact { return func(s *Situation) { s.Hold = need } }

func chainedTo(node string) fact {
	return func(s *Situation) { source(node)(s); s.Memory = s.remembered() }
}

func refused(final bool) fact {
	return func(s *Situation) {
		s.Memory = s.remembered()
		s.Memory.Refusal = Refusal{Primary: s.Record.ServerUUID, Final: final}
	}
}

func changingTo(node string, options *model.RepointOptions) fact {
	return func(s *Situation) {
		s.Intent.Change = SourceChange{Primary: node, Host: node, Repoint: options, Settings: &mysql.SourceConfig{Host: node}}
	}
}

func caughtUpFromDB4(s *Situation) {
	source("db4")(s)
	s.Memory.Followed = Followed{Address: "db4:0", Server: "db4"}
}

// describe lists the goals of a Channel that are not AsIs.
func describe(want Channel) string {
	goals := map[Goal]string{On: "on", Off: "off", NotOn: "not on"}
	var parts []string
	addIf := func(applies bool, text string) {
		if applies {
			parts = append(parts, text)
		}
	}

	to := want.Source
	addIf(to.Node != "", "source "+to.Node)
	addIf(to.HeldBy != "", "after the "+string(to.HeldBy))
	addIf(to.SemiSync != AsIs, "with semi-sync "+goals[to.SemiSync])
	addIf(to.Options.LeaveApplierStopped, "without the applier")
	addIf(to.Node != "" && !to.Options.KeepErrant, "no errant GTIDs")
	addIf(want.Receiver != AsIs, "receiver "+goals[want.Receiver])
	addIf(want.Applier != AsIs, "applier "+goals[want.Applier])
	addIf(want.SemiSync != AsIs, "semi-sync "+goals[want.SemiSync])
	addIf(want.CheckPrimary, "check the primary")
	return strings.Join(parts, ", ")
}

func TestWant(t *testing.T) {
	listed, leaving := state.Acknowledger{Node: "db3"}, state.Acknowledger{Node: "db3", Leaving: true}
	mayRejoin := standing(Standing{MayRejoin: true})
	type given = []fact

	for _, c := range []struct {
		rule  string
		given given
		want  string
	}{
		// Threads.
		{"a healthy replica is left alone", nil, ""},
		{"threads that an operator has stopped stay stopped", given{stopped(Both)}, ""},
		{"threads that resilver has stopped run again", given{stoppedFor(Scan, Both)}, "receiver on, applier on"},
		{"but not while a job keeps them", given{stoppedFor(Scan, Both), hold(Need{Holder: Scan, Kept: Both})}, "receiver not on"},
		{"nor before the primary is known", given{stoppedFor(Scan, Both), recordUnknown}, "receiver not on"},
		{"nor on a server that an operator has promoted", given{stoppedFor(Scan, Both), writable}, "receiver not on"},
		{"a replica that is writable by mistake only receives", given{stoppedFor(Scan, receiver), writable}, "receiver on"},
		{"an applier's error is left to the watchdog", given{stoppedFor(Donor, applier), applierFailed}, ""},
		{"unless a repair has removed its cause", given{stoppedFor(Repair, applier), applierFailed}, "applier on"},
		{"a job can have the receiver stopped", given{hold(Need{Holder: Restart, StopReceiver: true})}, "receiver off"},

		// Failover.
		{"a failover stops the receiver", given{failingOver}, "receiver off"},
		{"also if MariaDB does not identify its source", given{failingOver, unidentified}, "receiver off"},
		{"also during a row repair", given{failingOver, hold(Need{Holder: Repair})}, "receiver off"},
		{"but not that of a chained replica", given{chainedTo("db4"), failingOver}, "receiver not on"},
		{"in a failover only the applier is started", given{stoppedFor(Scan, Both), failingOver}, "receiver not on, applier on"},
		{"a candidate catches up from another replica", given{failingOver, hold(Need{Holder: RoleChange, Seized: true, Source: "db4"})}, "source db4, receiver not on"},
		{"the new primary starts nothing", given{stoppedFor(RoleChange, Both), beingPromoted}, "receiver not on"},
		{"after an abort the receiver runs again", given{failingOver, stoppedFor(RoleChange, receiver), aborted(state.StageDone)}, "receiver on"},
		{"once a primary that may have crashed has everything", given{failingOver, stoppedFor(RoleChange, receiver), aborted(state.StagePromoting)}, "receiver on, check the primary"},
		{"also if a job had stopped the receiver first", given{stoppedFor(Restart, receiver), failingOver, settled, aborted(state.StagePromoting)}, "receiver on, check the primary"},
		{"after an abort a candidate returns to the primary", given{failingOver, caughtUpFromDB4, aborted(state.StageDone)}, "source db1, receiver off"},
		{"or is stopped again as its operator had it", given{failingOver, caughtUpFromDB4, aborted(state.StageDone), func(s *Situation) { s.Intent.ReceiverWasStopped = true }}, "receiver off"},

		// Repointing.
		{"nothing changes until the next primary is recorded", given{switchingOver}, ""},
		{"a replica follows a switchover", given{switchedTo("db2")}, "source db2, receiver not on"},
		{"it stops receiving from a failed primary meanwhile", given{failedOverTo("db2")}, "source db2, receiver off"},
		{"however many role changes it has missed", given{failedOverTo("db2"), switchedTo("db4")}, "source db4, receiver off"},
		{"even if its sidecar has never seen it before", given{func(s *Situation) { s.Memory = Memory{} }, switchedTo("db2")}, "source db2, receiver not on"},
		{"a receiver that has given up on a failed primary follows too", given{receiverFailed, failedOverTo("db2")}, "source db2, receiver off"},
		{"one that an operator has stopped does not", given{stopped(receiver), failedOverTo("db2")}, "receiver not on"},
		{"an operator's stopped applier stays stopped", given{stopped(applier), switchedTo("db2")}, "source db2, without the applier, receiver not on"},
		{"a chained replica keeps its source", given{chainedTo("db4"), switchedTo("db2")}, ""},
		{"so does one that is chained to the former primary later", given{switchedTo("db2"), chainedTo("db2"), chainedTo("db1")}, ""},
		{"so does one without GTID positioning", given{byFilePosition, stoppedFor(Restart, receiver), switchedTo("db2")}, "receiver on"},
		{"a promotion by an operator is left to the watchdog", given{promotedByOperator}, ""},
		{"unless resilver would start the receiver towards the former primary", given{stoppedFor(Restart, receiver), promotedByOperator}, "source db2, no errant GTIDs, receiver off"},
		{"or towards a source that MariaDB does not identify", given{func(s *Situation) { s.Memory = Memory{} }, stoppedFor(Restart, receiver), unidentified, failedOverTo("db2")}, "source db2, receiver off"},
		{"a stop after that promotion changes nothing", given{promotedByOperator, stoppedFor(SemiSync, receiver)}, "receiver on"},
		{"a row repair ends first", given{switchedTo("db2"), hold(Need{Holder: Repair})}, "source db2, after the row repair, receiver not on"},
		{"a rebuild repoints its server itself", given{switchedTo("db2"), standing(Standing{OutOfService: true})}, "receiver not on"},
		{"a writable server is not repointed", given{switchedTo("db2"), writable}, ""},
		{"the former primary becomes a replica", given{wasPrimary, switchedTo("db2"), mayRejoin}, "source db2, no errant GTIDs"},
		{"but not if it has to be checked first", given{wasPrimary, failedOverTo("db2")}, ""},
		{"nor before it is fenced", given{wasPrimary, failedOverTo("db2"), standing(Standing{MayRejoin: true, Demoting: true})}, ""},
		{"a source that an operator has removed stays removed", given{switchedTo("db2"), noSource, mayRejoin}, ""},

		// A change that was refused or interrupted.
		{"after a refusal the replica goes back to its source, and tries again", given{stoppedFor(RoleChange, receiver), failedOverTo("db2"), refused(false)}, "source db2, receiver on"},
		{"but not during a pause", given{failedOverTo("db2"), refused(false), standing(Standing{Paused: true})}, ""},
		{"unless the change is half done", given{failedOverTo("db2"), changingTo("db2", nil), noSource, refused(false), standing(Standing{Paused: true})}, "source db2, no errant GTIDs, receiver not on"},
		{"it does not try again if its data is the reason", given{failedOverTo("db2"), refused(true)}, ""},
		{"a refusal does not apply to the next primary", given{failedOverTo("db2"), refused(true), switchedTo("db4")}, "source db4, receiver off"},
		{"an interrupted change is continued", given{switchedTo("db2"), changingTo("db2", &model.RepointOptions{KeepErrant: true}), noSource}, "source db2, receiver not on"},
		{"towards the node that is the primary now", given{changingTo("db4", nil), noSource}, "source db1, no errant GTIDs, receiver not on"},
		{"and a source that it has configured counts as followed", given{switchedTo("db2"), source("db2"), changingTo("db2", nil), failedOverTo("db4")}, "source db4, no errant GTIDs, receiver off"},
		{"it leaves the applier as the operator had it", given{changingTo("db1", &model.RepointOptions{LeaveApplierStopped: true, KeepErrant: true}), noSource}, "source db1, without the applier, receiver not on"},
		{"threads never start on a source whose filters may be missing", given{switchedTo("db2"), source("db2"), stoppedFor(RoleChange, Both), changingTo("db2", nil), refused(true)}, "receiver not on"},
		{"a change ends if an operator has chosen another source", given{changingTo("db2", nil), source("db4")}, ""},

		// Restore.
		{"a restore lets the primary finish its commits", given{restoring(false)}, ""},
		{"and then stops every receiver", given{chainedTo("db4"), restoring(true)}, "receiver off"},
		{"data from before a restore is not repointed", given{switchedTo("db2"), standing(Standing{PredatesRestore: true})}, "receiver off"},
		{"and receives nothing during its rebuild", given{chainedTo("db4"), stoppedFor(RoleChange, receiver), standing(Standing{PredatesRestore: true, OutOfService: true})}, "receiver not on"},
		{"the clone that replaces it does", given{stoppedFor(Scan, receiver), standing(Standing{PredatesRestore: true, OutOfService: true})}, "receiver on"},

		// Managed semi-sync.
		{"a listed replica acknowledges", given{managed(listed)}, "semi-sync on"},
		{"one that is not listed does not", given{managed()}, "semi-sync off"},
		{"nor does one that is leaving", given{managed(leaving)}, "semi-sync off"},
		{"only the recorded primary is acknowledged", given{managed(listed), failedOverTo("db2")}, "source db2, with semi-sync on, receiver off, semi-sync off"},
		{"also after a later record omits the failover", given{managed(listed), failedOverTo("db2"), refused(true), promotedByOperator, unidentified}, "semi-sync off"},
		{"a failover changes no setting", given{managed(), failingOver}, "receiver off"},
		{"nor does a job that has left semi-sync", given{managed(listed), standing(Standing{LeftSemiSync: true})}, ""},
		{"a server that is being replaced does not join", given{managed(listed), standing(Standing{OutOfService: true})}, ""},

		// An operator's semi-sync.
		{"an operator's setting is left alone", given{acknowledging}, ""},
		{"also in a deliberate chain", given{acknowledging, chainedTo("db4"), failedOverTo("db2")}, ""},
		{"it is off towards a former primary", given{acknowledging, failedOverTo("db2"), refused(true)}, "semi-sync off"},
		{"and on again at the primary", given{func(s *Situation) { s.Memory.SemiSyncOwed = true }}, "semi-sync on"},
		{"a role change turns it on where it counts on that", given{switchedTo("db2"), countedOn}, "source db2, with semi-sync on, receiver not on"},
		{"and again after a restart of mysqld", given{switchedTo("db2"), countedOn, source("db2")}, "semi-sync on"},
		{"but not after an operator has turned it off", given{switchedTo("db2"), countedOn, acknowledging, chainedTo("db2"), func(s *Situation) { s.Server.SemiSync.ReplicaEnabled = false }}, ""},
		{"a former primary that no role change lists keeps its setting, without the source side", given{wasPrimary, acknowledging, waitsForReplicas, failedOverTo("db2"), hold(Need{Holder: Repoint, Source: "db2"})}, "source db2, with semi-sync on, no errant GTIDs, receiver not on"},
	} {
		s := situation(c.given...)
		s.Memory = s.remembered()
		if got := describe(Want(s)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestWantKeepsTheRelayLogAndConnectsEarly(t *testing.T) {
	reliedOn := managed(state.Acknowledger{Node: "db3", Run: state.Run{ServerStart: state.StampOf(time.Unix(1e9, 0))}})
	paused := standing(Standing{Paused: true})

	for _, c := range []struct {
		rule                         string
		given                        []fact
		keep, refetch, connectsEarly bool
	}{
		{"normally the source can send the relay log again", nil, false, true, true},
		{"a failed primary cannot", []fact{failingOver}, true, false, false},
		{"nor can a former one", []fact{failedOverTo("db2")}, true, false, false},
		{"a replica that is relied upon does not lose it to join", []fact{reliedOn}, false, false, true},
		{"a job may start the applier at any time", []fact{hold(Need{Holder: Donor})}, false, false, true},
		{"a pause leaves the receiver waiting", []fact{paused}, false, true, false},
		{"unless commits wait for it", []fact{paused, managed()}, false, true, true},
		{"a chained replica waits for its own source", []fact{chainedTo("db4")}, false, true, false},
	} {
		want := Want(situation(c.given...))
		if want.KeepRelayLog != c.keep || want.RefetchForSemiSync != c.refetch || want.ConnectEarly != c.connectsEarly {
			t.Errorf("%s: got %+v", c.rule, want)
		}
	}
}
