package state

import (
	"slices"
)

// FromObservation returns the state that a single observation implies, without history or other nodes' reports.
func FromObservation(obs Observation) State {
	return State{Role: RoleUnknown, Direct: true}.With(observedConditions(&obs)...)
}

// observedConditions returns the conditions that a single observation shows.
func observedConditions(obs *Observation) []Condition {
	if !obs.Reachable {
		return unreachableConditions(obs)
	}

	found := housekeepingConditions(obs)
	if obs.OfflineMode {
		found = append(found, Condition{ID: Offline})
	}
	if obs.AtMaxConnections() {
		found = append(found, Condition{ID: ConnectionsExhausted})
	}
	if slices.ContainsFunc(obs.Sources, func(src SourceStatus) bool { return replicationStopped(obs.Flavor, &src) }) {
		found = append(found, Condition{ID: NotReplicating})
	}

	switch {
	case obs.Flavor != mysql && obs.Flavor != mariadb:
		return append(found, Condition{ID: UnsupportedFlavor, Object: obs.Flavor})
	case obs.GroupMember:
		return append(found, Condition{ID: GroupMember})
	case len(obs.Sources) > 1:
		return append(found, Condition{ID: MultiSource, N: len(obs.Sources)})
	case len(obs.Sources) == 1:
		return append(found, replicaConditions(obs)...)
	case !obs.Writable():
		return append(found, Condition{ID: NoSource})
	}
	if disks := obs.Host.diskConditions(); len(disks) > 0 {
		found = append(found, disks...)
		found = append(found, Condition{ID: CommitsWaitForDisk})
	}
	return found
}

// unreachableConditions explains why mysqld does not answer, using what its host reports.
func unreachableConditions(obs *Observation) []Condition {
	c := Condition{ID: obs.Failure.condition(), Quoted: WholeLine(obs.Err)}
	disks := obs.Host.diskConditions()

	switch {
	case len(disks) > 0 && c.Is(Dead):
		c = Condition{ID: DownForDisk}
	case c.Is(Dead):
		c = obs.Host.explainDown(c)
	}
	return append(disks, c)
}

// condition returns the condition for a failed probe.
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

// replicaConditions returns the conditions of a replica with exactly one source.
func replicaConditions(obs *Observation) []Condition {
	src := obs.Source()
	found := threadFaults(obs.Flavor, src)
	for i, c := range found {
		found[i] = c.withDialect(obs)
		if c.ID == Ownership {
			found[i].Path = obs.Datadir
		}
	}

	if len(found) > 0 {
		fault := &found[0]
		if fault.ID == ThreadsStopped && obs.NeverStarted() {
			fault.ID = NotStarted
			fault.Thread = receiver
		}

		thread := src.thread(fault.Thread)
		reconnecting := thread.Running == ThreadConnecting && fault.ID != Connecting
		disks := obs.Host.diskConditions()
		switch {
		case len(disks) > 0 && fault.Is(FileFault):
			found = append(found, disks...) // no remedy works until the disk is fixed
		case thread.WaitsForDiskSpace() || reconnecting:
			found = append(found, Condition{ID: ThreadRetrying})
		}
	}

	if src.Filters != "" {
		found = append(found, Condition{ID: Filtered, Quoted: WholeLine(src.Filters)})
	}
	if src.Delay > 0 {
		found = append(found, Condition{ID: Delayed, Span: SecondsOf(src.Delay)})
	}
	return found
}

// threadFaults returns the faults of the two replication threads, the more severe first.
func threadFaults(flavor string, src *SourceStatus) []Condition {
	ioFault := threadFault(flavor, receiver, &src.Receiver)
	sqlFault := threadFault(flavor, applier, &src.Applier)
	switch {
	case ioFault.ID == "" && sqlFault.ID == "":
		return nil
	case ioFault.ID == ReceiverStopped && sqlFault.ID == ApplierStopped:
		return []Condition{{ID: ThreadsStopped, Thread: receiver}}
	case sqlFault.ID == "" || sqlFault.ID == ioFault.ID:
		return []Condition{ioFault}
	case ioFault.ID == "":
		return []Condition{sqlFault}
	case sqlFault.ID.severity() > ioFault.ID.severity():
		return []Condition{sqlFault, ioFault}
	}
	return []Condition{ioFault, sqlFault}
}

// threadFault classifies one thread by its state and error. It returns the zero Condition for a working
// thread.
func threadFault(flavor string, kind threadKind, t *ThreadStatus) Condition {
	c := Condition{Thread: kind, Errno: t.Errno, GTID: t.GTID, Quoted: WholeLine(t.Message)}
	switch {
	case t.WaitsForDiskSpace():
		c.ID = Resource
		c.Quoted = WholeLine(t.State)
	case t.Running == ThreadRunning:
		return Condition{}
	case t.Running == ThreadUnknown:
		c.ID = Unrecognised
	case t.failed():
		c.ID = classifyError(flavor, kind, t.Errno, t.Message)
	case t.Running == ThreadConnecting:
		c.ID = Connecting
		c.Quoted = WholeLine(t.State)
	case kind == receiver:
		c.ID = ReceiverStopped
	default:
		c.ID = ApplierStopped
	}
	return c
}

// thread returns the status of the SQL thread (applier) or the I/O thread (receiver).
func (s *SourceStatus) thread(kind threadKind) *ThreadStatus {
	if kind == applier {
		return &s.Applier
	}
	return &s.Receiver
}

// failed reports whether the replication thread has an error number or an error message.
func (t *ThreadStatus) failed() bool { return t.Errno != 0 || t.Message != "" }

// WaitsForDiskSpace reports whether the thread is blocked by a full disk. STOP REPLICA then waits too.
func (t *ThreadStatus) WaitsForDiskSpace() bool {
	return t.State != "" && resourceText.MatchString(t.State)
}

// replicationStopped reports whether replication has stopped for a reason other than an unreachable source. So it is
// false for a MySQL I/O thread that has stopped because its connection attempts ran out.
func replicationStopped(flavor string, src *SourceStatus) bool {
	switch {
	case src.Applier.Running != ThreadRunning:
		return true
	case src.Receiver.Running == ThreadStopped:
		return !threadFault(flavor, receiver, &src.Receiver).Is(sourceLost)
	}
	return src.Receiver.Running != ThreadRunning && src.Receiver.Running != ThreadConnecting
}

// receiverFault returns the I/O thread's fault, ignoring the SQL thread.
func (o *Observation) receiverFault() Condition {
	if src := o.Source(); src != nil {
		return threadFault(o.Flavor, receiver, &src.Receiver)
	}
	return Condition{}
}

// LoginError returns the I/O thread's error if it cannot log in to the source, or "".
func LoginError(obs Observation) string {
	if c := obs.receiverFault(); c.Is(LoginFault) {
		return c.Detail()
	}
	return ""
}

// AccountRefused reports whether the source has rejected the account with which the I/O thread logs in. A failed TLS
// handshake or key exchange does not count: a source that shuts down in the middle of one causes the same error.
func AccountRefused(obs Observation) bool {
	c := obs.receiverFault()
	return c.Is(LoginFault) && c.ID != TLS && c.ID != Authentication
}

// Disconnected reports whether the I/O thread cannot reach its source, or has given up trying.
func Disconnected(obs Observation) bool { return obs.receiverFault().Is(sourceLost) }
