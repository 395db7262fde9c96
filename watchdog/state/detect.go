package state

import (
	"slices"
)

// FromObservation is the state that one look at a server shows by itself, without the past and the others.
func FromObservation(obs Observation) State {
	return State{Role: RoleUnknown, Direct: true}.With(look(&obs)...)
}

// look finds the conditions that one observation shows.
func look(obs *Observation) []Condition {
	if !obs.Reachable {
		return unanswered(obs)
	}
	var is []Condition
	if obs.OfflineMode {
		is = append(is, Condition{ID: Offline})
	}
	if obs.AtMaxConnections() {
		is = append(is, Condition{ID: ConnectionsExhausted})
	}
	if slices.ContainsFunc(obs.Sources, func(src SourceStatus) bool { return standsStill(obs.Flavor, &src) }) {
		is = append(is, Condition{ID: NotReplicating})
	}
	switch {
	case obs.Flavor != mysql && obs.Flavor != mariadb:
		return append(is, Condition{ID: UnsupportedFlavor, Object: obs.Flavor})
	case obs.GroupMember:
		return append(is, Condition{ID: GroupMember})
	case len(obs.Sources) > 1:
		return append(is, Condition{ID: MultiSource, N: len(obs.Sources)})
	case len(obs.Sources) == 1:
		return append(is, replication(obs)...)
	case !obs.Writable():
		return append(is, Condition{ID: NoSource})
	}
	if disks := obs.Host.disks(); len(disks) > 0 {
		is = append(append(is, disks...), Condition{ID: CommitsWaitForDisk})
	}
	return is
}

// unanswered is why a server does not answer, as far as its machine tells.
func unanswered(obs *Observation) []Condition {
	c, disks := Condition{ID: obs.Failure.condition(), Quoted: OneLine(obs.Err)}, obs.Host.disks()
	switch {
	case len(disks) > 0 && c.Is(Dead):
		c = Condition{ID: DownForDisk}
	case c.Is(Dead):
		c = obs.Host.managed(c)
	}
	return append(disks, c)
}

// condition is that of a server that could not be looked at.
func (t ProbeFailure) condition() ID {
	switch t {
	case FailureDown:
		return ServerDown
	case FailureHung:
		return ProbeTimedOut
	case FailureDenied:
		return SidecarLoginFailed
	case FailureFull:
		return ServerFull
	case FailureUnsupported:
		return Unsupported
	}
	return ProbeFailed
}

// replication finds the conditions of a replica of one source.
func replication(obs *Observation) []Condition {
	src := obs.Source()
	is := threads(obs.Flavor, src)
	for i, c := range is {
		if is[i] = c.at(obs); c.ID == Ownership {
			is[i].Path = obs.Datadir
		}
	}
	if len(is) > 0 {
		fault := &is[0]
		if fault.ID == ThreadsStopped && obs.NeverStarted() {
			fault.ID, fault.Thread = NotStarted, receiver
		}
		t := src.thread(fault.Thread)
		if disks := obs.Host.disks(); len(disks) > 0 && fault.Is(FileFault) {
			is = append(is, disks...) // nothing helps before there is room
		} else if t.waitsForRoom() || t.Running == ThreadConnecting && fault.ID != Connecting {
			is = append(is, Condition{ID: ThreadRetrying})
		}
	}
	if src.Filters != "" {
		is = append(is, Condition{ID: Filtered, Quoted: OneLine(src.Filters)})
	}
	if src.Delay > 0 {
		is = append(is, Condition{ID: Delayed, Span: SecondsOf(src.Delay)})
	}
	return is
}

// threads are the faults of the two threads, the graver first.
func threads(flavor string, src *SourceStatus) []Condition {
	rx, ap := threadFault(flavor, receiver, &src.Receiver), threadFault(flavor, applier, &src.Applier)
	switch {
	case rx.ID == "" && ap.ID == "":
		return nil
	case rx.ID == ReceiverStopped && ap.ID == ApplierStopped:
		return []Condition{{ID: ThreadsStopped, Thread: receiver}}
	case ap.ID == "" || ap.ID == rx.ID:
		return []Condition{rx}
	case rx.ID == "":
		return []Condition{ap}
	case ap.ID.gravity() > rx.ID.gravity():
		return []Condition{ap, rx}
	}
	return []Condition{rx, ap}
}

// threadFault judges one thread by its own state and error; without an id where it runs.
func threadFault(flavor string, at place, t *ThreadStatus) Condition {
	c := Condition{Thread: at, Errno: t.Errno, GTID: t.GTID, Quoted: OneLine(t.Message)}
	switch {
	case t.waitsForRoom():
		c.ID, c.Quoted = Resource, OneLine(t.State)
	case t.Running == ThreadRunning:
		return Condition{}
	case t.Running == ThreadUnknown:
		c.ID = Unrecognised
	case t.failed():
		c.ID = recognise(flavor, at, t.Errno, t.Message)
	case t.Running == ThreadConnecting:
		c.ID, c.Quoted = Connecting, OneLine(t.State)
	case at == receiver:
		c.ID = ReceiverStopped
	default:
		c.ID = ApplierStopped
	}
	return c
}

func (s *SourceStatus) thread(at place) *ThreadStatus {
	if at == applier {
		return &s.Applier
	}
	return &s.Receiver
}

func (t *ThreadStatus) failed() bool { return t.Errno != 0 || t.Message != "" }

func (t *ThreadStatus) waitsForRoom() bool { return t.State != "" && resourceText.MatchString(t.State) }

// standsStill says that replication would not run even if its source were there: after some
// attempts to reach that, MySQL's receiver gives up.
func standsStill(flavor string, src *SourceStatus) bool {
	switch {
	case src.Applier.Running != ThreadRunning:
		return true
	case src.Receiver.Running == ThreadStopped:
		return !threadFault(flavor, receiver, &src.Receiver).Is(cutOff)
	}
	return src.Receiver.Running != ThreadRunning && src.Receiver.Running != ThreadConnecting
}

// receiving is the fault of the receiver alone, whatever that of the applier is.
func (o *Observation) receiving() Condition {
	if src := o.Source(); src != nil {
		return threadFault(o.Flavor, receiver, &src.Receiver)
	}
	return Condition{}
}

// LoginError is how the source refuses the account of this replica now, in the words of its
// receiver; empty where it does not.
func LoginError(obs Observation) string {
	if c := obs.receiving(); c.Is(LoginFault) {
		return c.Detail()
	}
	return ""
}

// AccountRefused says that the source has rejected the receiver's account. A failed TLS handshake or
// key exchange does not count: a source that shuts down in the middle of one causes the same error.
func AccountRefused(obs Observation) bool {
	c := obs.receiving()
	return c.Is(LoginFault) && c.ID != TLS && c.ID != Authentication
}

// Disconnected says that the receiver does not get through to its source, or has
// given up after it did not.
func Disconnected(obs Observation) bool { return obs.receiving().Is(cutOff) }
