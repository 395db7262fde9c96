package state

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func gaveUp(o *Observation) {
	onReceiver(ThreadStopped, 2003, "Error connecting to source 'repl@db1:3306'. This was attempt 10/10, with a delay of 60 seconds between attempts. Message: Can't connect")(o)
}

// TestFirstRemedyOfEachFault also covers the faults that only an operator can fix.
func TestFirstRemedyOfEachFault(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*Observation)
		errors map[int]Remedy
		want   string
	}{
		{"healthy", func(*Observation) {}, nil, "[] "},
		{"data", onApplier(1062, workerError("Duplicate entry '1'")), nil, "[rebuild] rebuild"},
		{"data, in German", onApplier(1062, workerError("Doppelter Eintrag '1'")), nil, "[rebuild] rebuild"},
		{"a lock", onApplier(1205, ""), nil, "[restart-threads] restart-threads"},
		{"relay log", onApplier(13121, ""), nil, "[restart-threads refetch rebuild] restart-threads"},
		{"still trying", onReceiver(ThreadConnecting, 2003, ""), nil, "[] wait"},
		{"given up", gaveUp, nil, "[restart-threads] restart-threads"},
		{"stopped while trying", onReceiver(ThreadStopped, 2003, connecting("Can't connect")), nil, "[] wait"},
		{"given up, then stopped", func(o *Observation) { gaveUp(o); onApplier(0, "")(o) }, nil, "[] wait"},
		{"stopped", func(o *Observation) { onReceiver(ThreadStopped, 0, "")(o); onApplier(0, "")(o) }, nil, "[] wait"},
		{"stopped, MariaDB", onMariaDB(func(o *Observation) { mariaConnecting(2003, "")(o); o.Sources[0].Receiver.Running = ThreadStopped }), nil, "[] wait"},
		{"data, an operator waits", onApplier(1062, ""), map[int]Remedy{1062: RemedyWait}, "[wait] wait"},
		{"unknown number", onApplier(4711, ""), nil, "[] wait"},
		{"unknown number, an operator knows it", onApplier(4711, ""), map[int]Remedy{4711: RemedyRebuild}, "[rebuild] rebuild"},
		{"a full disk, whatever the number", onApplier(4711, "No space left on device"), map[int]Remedy{4711: RemedyRebuild}, "[restart-threads] restart-threads"},
	} {
		d, _ := diagnose(Memory{}, observation(c.change), PrimaryFacts{}, clock(0), Limits{ErrorRemedies: c.errors})
		if got := fmt.Sprint(d.State.Escalation.Remedies, " ", d.State.Escalation.Remedy); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// TestRemediesEscalate checks that each lightweight remedy is retried with a growing backoff before the next, and that
// the rebuild's timer starts only then.
func TestRemediesEscalate(t *testing.T) {
	var m Memory
	var story []string
	broken := observation(onApplier(13121, ""))
	for second := range 200 {
		d, after := diagnose(m, broken, PrimaryFacts{}, clock(second), Limits{})
		m = after
		switch {
		case d.State.Escalation.Remedy == RemedyRebuild:
			story = append(story, fmt.Sprintf("%d: rebuild, since %d", second, d.Since.Second()+60*(d.Since.Minute()-4)))
		case !clock(second).Before(d.State.Escalation.Due.Time):
			story = append(story, fmt.Sprintf("%d: %s", second, d.State.Escalation.Remedy))
			m.RecordAttempt(d.State.Escalation.Remedy, clock(second))
			continue
		default:
			continue
		}
		break
	}
	want := []string{"5: restart-threads", "15: restart-threads", "20: refetch", "30: refetch", "31: rebuild, since 31"}
	if !slices.Equal(story, want) {
		t.Errorf("%q, want %q", story, want)
	}
}

// TestFailureOnAnotherTransactionIsANewFault also checks that another error on the same transaction is the same fault.
func TestFailureOnAnotherTransactionIsANewFault(t *testing.T) {
	at := func(gtid, executed string, errno int) Observation {
		return observation(onApplier(errno, "x"), func(o *Observation) { o.Sources[0].Applier.GTID, o.Executed = gtid, executed })
	}
	maria := func(message, executed string) Observation {
		return observation(onMariaDB(onApplier(1062, message)), func(o *Observation) { o.Executed = executed })
	}
	for _, c := range []struct {
		name          string
		first, second Observation
		isNewFault    bool
	}{
		{"another error at the same transaction", at("u:11", "u:1-10", 1062), at("u:11", "u:1-10:13", 1032), false},
		{"another worker has failed as well", at("u:11", "u:1-10", 1062), at("u:12", "u:1-10:13", 1062), false},
		{"the first was fixed", at("u:11", "u:1-10", 1062), at("u:12", "u:1-11", 1062), true},
		{"fixed, with a tag", at("u:tag:11", "u:1-10:tag:1-10", 1062), at("u:tag:12", "u:1-10:tag:1-11", 1062), true},
		{"MariaDB, the same", maria("end_log_pos 5", "0-1-10"), maria("end_log_pos 5", "0-1-10"), false},
		{"MariaDB, fixed", maria("end_log_pos 5", "0-1-10"), maria("end_log_pos 9", "0-1-11"), true},
	} {
		first, m := diagnose(Memory{}, c.first, PrimaryFacts{}, clock(0), Limits{StableAfter: time.Minute})
		if !first.Since.Equal(clock(0)) {
			t.Errorf("%s: begins at %s", c.name, first.Since)
		}
		_, m = diagnose(m, observation(), PrimaryFacts{}, clock(10), Limits{StableAfter: time.Minute})
		d, _ := diagnose(m, c.second, PrimaryFacts{}, clock(11), Limits{StableAfter: time.Minute})
		if isNewFault := d.Since.Equal(clock(11)); isNewFault != c.isNewFault {
			t.Errorf("%s: since %s", c.name, d.Since)
		}
	}
}

// TestNotStarted covers threads that should start with their server and that no operator has stopped. Other stopped
// threads are left alone, even if START failed.
func TestNotStarted(t *testing.T) {
	for starts, reason := range map[bool]ID{true: NotStarted, false: ThreadsStopped} {
		obs := observation(onReceiver(ThreadStopped, 0, ""), onApplier(0, ""), func(o *Observation) { o.StartsReplica = starts })
		d, m := diagnose(Memory{}, obs, PrimaryFacts{}, clock(0), Limits{})
		if d.Reason != reason || d.State.Escalation.Remedy.Lightweight() != starts {
			t.Errorf("starts: %t: %s %s", starts, d.Reason, d.State.Escalation.Remedy)
		}
		obs.Sources[0].Applier.Errno = 13124 // START says why
		if d, _ = diagnose(m, obs, PrimaryFacts{}, clock(1), Limits{}); d.State.Escalation.Remedy.Lightweight() != starts {
			t.Errorf("starts: %t, and damaged relay logs: %s %s", starts, d.Reason, d.State.Escalation.Remedy)
		}
	}
}

// TestPostponedRemedyDoesNotDelayAnotherFault checks that a remedy waits while its cause persists.
func TestPostponedRemedyDoesNotDelayAnotherFault(t *testing.T) {
	refused := observation(onReceiver(ThreadStopped, 1045, "This was attempt 10/10, with a delay of 60 seconds between attempts. Message: Access denied"))
	d, m := diagnose(Memory{}, refused, PrimaryFacts{}, clock(0), Limits{})
	m.Postpone(d.Reason, clock(600))
	for _, c := range []struct {
		name string
		seen Observation
		due  int
	}{
		{"the same", refused, 600},
		{"a lock", observation(onApplier(1205, "")), 5},
	} {
		if d, _ := diagnose(m, c.seen, PrimaryFacts{}, clock(10), Limits{}); !d.State.Escalation.Due.Equal(clock(c.due)) {
			t.Errorf("%s: due %s, want second %d", c.name, d.State.Escalation.Due, c.due)
		}
	}
	if d, _ := diagnose(m, observation(onApplier(1062, "")), PrimaryFacts{}, clock(10), Limits{}); d.State.Escalation.Remedy != RemedyRebuild || !d.State.Escalation.Due.IsZero() {
		t.Errorf("a copy is due %s, rung %s", d.State.Escalation.Due, d.State.Escalation.Remedy)
	}
}

func TestReplicaThatLostItsDelayIsNotStarted(t *testing.T) {
	last := observation(func(o *Observation) { o.Sources[0].Delay = time.Hour })
	obs := observation(onReceiver(ThreadStopped, 0, ""), onApplier(0, ""), func(o *Observation) { o.StartsReplica = true })
	for probe := range 2 {
		if last = obs.WithLostSettings(&last); FromObservation(last).Fault().ID != ThreadsStopped {
			t.Errorf("probe %d: %s", probe, FromObservation(last).Fault().ID)
		}
	}
	if running := observation(); running.WithLostSettings(&last).SettingsLost {
		t.Error("an operator's start has not ended it")
	}
}
