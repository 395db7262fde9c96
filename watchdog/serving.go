package watchdog

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Serving is what is known of this node when a load balancer asks whether to send
// clients to it. Its answers are in words of our own: who asks may be anybody, and a
// server's message may hold data.
type Serving struct {
	Node        string
	Now         time.Time
	Fresh       time.Duration // how old Observation may be
	MaxLag      time.Duration // verify.max_lag
	Observation Observation   // see Loop.Serving
	Trouble     Trouble       // why the server did not answer since
	Diagnosis   Diagnosis
	Doubt       string // a reason to doubt its data, also where the source is away and Diagnosis says so
	Progress    *Progress
	OwnRole     RoleVerdict
	Unconfirmed string // why this node may be the primary no more, whatever is recorded here
	view        View
}

// Serving judges by the last look at which the server answered, unless it is down. A
// look that takes too long under heavy load, or an account of the watchdog's own that
// is refused, says nothing of what clients find.
func (l *Loop) Serving() Serving {
	view, progress, group := l.o.Cluster.View(), l.o.Healer.Progress(), LeaseState{}
	recorded := view.Primary.Names(view.Nodes[l.o.Node])
	if recorded {
		group = l.o.Leases.State()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := Serving{
		Node: l.o.Node, Now: time.Now(), Fresh: l.o.Policy().Fresh, MaxLag: l.o.Diagnose().MaxLag,
		Observation: l.obs, Trouble: l.obs.Trouble, Diagnosis: l.diag, Progress: progress, view: view,
	}
	if recorded {
		s.Unconfirmed = l.outdated(view, group)
	}
	if s.Trouble != TroubleNone && s.Trouble != TroubleDown {
		s.Observation = l.lastSeen
	}
	s.Doubt = doubtOf(l.doubt, s.Observation.Source())
	s.OwnRole = roleForWriters(view, l.o.Node, s.Fresh, s.Observation.Writable())
	return s
}

// roleForWriters is RoleOf for who wants to write, and this node is as writable as it was
// last seen. Where others are replicas that can be written to by mistake, writes still
// belong to the primary: without this, one read_only that is off would end them all.
func roleForWriters(v View, node string, fresh time.Duration, writable bool) RoleVerdict {
	nodes := maps.Clone(v.Nodes)
	for name, n := range nodes {
		n.Writable = name == node && writable || name != node && n.Writable && (v.Primary != nil || !v.isLeaf(n))
		nodes[name] = n
	}
	v.Nodes = nodes
	return RoleOf(v, node, fresh)
}

// isLeaf says that n is a mere replica, writable or not: it replicates from a node of the
// cluster, and nobody from it. Its threads were not stopped, by which everybody begins
// who makes another node the primary.
func (v View) isLeaf(n NodeView) bool {
	_, follows := sourceOf(v, n)
	return follows && !n.Halted && len(followersOf(v, n)) == 0
}

// NotPrimary says why writes should not be sent here; empty: they may.
func (s *Serving) NotPrimary() string {
	closed := s.closed()
	switch {
	case closed != "":
		return closed
	case s.OwnRole.Role != RolePrimary:
		return "not the primary: " + s.OwnRole.Why
	case !s.Observation.Writable():
		return "the primary, but read-only"
	}
	return s.Unconfirmed
}

// NotReplica says why reads should not be sent here, if they may be as old as
// limit; empty: they may.
func (s *Serving) NotReplica(limit time.Duration) string {
	if closed := s.closed(); closed != "" {
		return closed
	}
	if s.OwnRole.Role == RolePrimary || len(s.Observation.Sources) == 0 {
		return "not a replica"
	}
	if s.Observation.Full() || s.Trouble == TroubleFull { // a primary stays: no other node takes its writes
		return "no client gets in: it has as many connections as it may (max_connections)"
	}
	if f := FlawOf(s.Diagnosis.Reason); !f.MayServe() { // its threads may run
		return fmt.Sprintf("it %s (%s)", f.Words, s.Diagnosis.Reason)
	}
	for _, src := range s.Observation.Sources {
		if src.Applier.Running != ThreadRunning || !receives(s.Observation.Flavor, &src) {
			return "replication does not run: " + s.Diagnosis.Words()
		}
	}
	switch lag := s.Lag(); {
	case !lag.Known:
		return "how far it is behind is not known"
	case lag.Behind > limit:
		return fmt.Sprintf("%s behind, allowed are %s", lag.Behind.Round(time.Second), limit)
	}
	return ""
}

// NotCandidate says why nobody should make this replica the primary, whatever the others
// need; empty: they may, though its data may have a Flaw.
func (s *Serving) NotCandidate(limit time.Duration) string {
	if no := s.NotReplica(limit); no != "" {
		return no
	}
	if p := s.Progress; p != nil && !p.Drill() { // its rows, or all of its data, are about to be replaced
		return fmt.Sprintf("being rebuilt: %s, step %s", p.Trigger, p.Step)
	}
	switch flaw, better := s.Flaw(), s.better(limit); {
	case !FlawOf(s.doubted()).MayStepIn():
		return flaw + ": `resilver status` names what ends that"
	case flaw != "" && better != "":
		return fmt.Sprintf("%s: make %s the primary", flaw, better)
	case s.lacksIt():
		return flaw + ", and its source has that: `resilver status` names what ends it"
	}
	return ""
}

// Flaw says what is wrong with this replica's data, which would be everybody's if it became
// the primary; empty: nothing that is known.
func (s *Serving) Flaw() string {
	if f := FlawOf(s.doubted()); !f.MayLead() {
		return fmt.Sprintf("it %s (%s)", f.Words, s.doubted())
	}
	return ""
}

// doubted is the reason why its data should not lead, if there is one.
func (s *Serving) doubted() string {
	if !FlawOf(s.Diagnosis.Reason).MayLead() {
		return s.Diagnosis.Reason
	}
	return s.Doubt
}

// lacksIt says that the source is there, and has what this replica is known to lack: then nobody
// has to take its place before that is mended.
func (s *Serving) lacksIt() bool {
	src := s.Observation.Source()
	return src != nil && src.Receiver.Running == ThreadRunning && slices.Contains([]string{ReasonRowsDiffer, ReasonObjectsMissing}, s.doubted())
}

// better names the other replicas whose data may lead, empty where there is none.
func (s *Serving) better(limit time.Duration) string {
	others := s.view.which(func(name string, n NodeView) bool {
		_, follows := sourceOf(s.view, n)
		return name != s.Node && follows && RoleOf(s.view, name, s.Fresh).Role != RolePrimary && n.takesOver(s.Fresh, limit)
	})
	return strings.Join(others, " or ")
}

// takesOver says that a replica would not refuse to become the primary, by all that it tells
// of itself: two that leave it to each other would end all writes. Without binary logs nobody
// could follow it.
func (n *NodeView) takesOver(fresh, limit time.Duration) bool {
	sourceAway := slices.Contains([]string{ReasonSourceUnreachable, ReasonConnecting, ReasonTooManyConnections, ReasonRecovering}, n.Reason)
	switch {
	case !n.Fresh(fresh), !n.Reachable, n.Offline, n.Log == "", n.Progress != nil && !n.Progress.Drill():
		return false
	case !n.Class.Replicates() && !sourceAway, n.LagSeconds != nil && *n.LagSeconds > limit.Seconds():
		return false
	}
	return FlawOf(n.Reason).MayLead() && FlawOf(n.Doubt).MayLead()
}

// receives says that the receiver runs, or would if its source were there: after some
// attempts MySQL's gives up.
func receives(flavor string, src *SourceStatus) bool {
	switch src.Receiver.Running {
	case ThreadRunning, ThreadConnecting:
		return true
	case ThreadStopped:
		return judgeThread(flavor, receiver, &src.Receiver).class == ClassTransient
	}
	return false
}

// Lag is how old what a client reads here may be. While the source is away, all
// replicas lose it at once: what they have received stays as good as it was then, and
// ages from then on.
func (s *Serving) Lag() Lag {
	var worst Lag
	if s.age() > s.Fresh {
		return worst
	}
	for _, src := range s.Observation.Sources {
		lag := src.Lag
		if src.Receiver.Running != ThreadRunning {
			if !lag.Known { // what waits to be applied counts, too, and MariaDB does not tell it then
				lag = Lag{Behind: src.Delay, Known: true}
			}
			if since := s.Diagnosis.Since; !since.IsZero() {
				lag.Behind = max(lag.Behind, s.Now.Sub(since.Time))
			}
		}
		if !lag.Known {
			return lag
		}
		worst = Lag{Behind: max(worst.Behind, lag.Behind), Known: true}
	}
	return worst
}

func (s *Serving) age() time.Duration { return s.Now.Sub(s.Observation.At) }

// closed says why no client should be sent here, whatever the node's role is.
func (s *Serving) closed() string {
	answers := s.Trouble != TroubleNone && s.Trouble != TroubleDown && s.Trouble != TroubleHung // if not what it was asked
	switch {
	case s.Observation.At.IsZero():
		return "mysqld was not looked at yet"
	case !s.Observation.Reachable:
		return "mysqld does not answer"
	case s.age() > s.Fresh && !answers:
		return "mysqld has not answered for " + s.age().Round(time.Second).String()
	case s.Observation.OfflineMode:
		return "closed to clients (offline_mode)"
	case s.Progress != nil && s.Progress.Leaving():
		return fmt.Sprintf("being exchanged for a new copy: %s, step %s", s.Progress.Trigger, s.Progress.Step)
	}
	return ""
}

// Leaving says that the server is about to be ended, or is not verified yet: from the
// rehearsal on, so that load balancers have the time to send their clients elsewhere.
func (p *Progress) Leaving() bool {
	switch {
	case p.Drill():
		return false
	case p.Trigger == TriggerRollback, p.Step == StepWipe:
		return true
	case p.Step == StepStop && p.Waits != "":
		return false // the live server is left alone until the others are in reach
	}
	return slices.Index(Steps(), p.Step) >= slices.Index(Steps(), StepRehearse)
}
