package state

import (
	"slices"
	"time"
)

// State is a node's role and conditions. [Assess] computes it for this node on each pass, and [View.StateOf]
// and [FromPeer] for other nodes. Decisions use [State.May], traits and [State.Escalation]. Class, reason and health
// are for display.
type State struct {
	Role Role
	// Conditions lists everything abnormal about the node, most severe first.
	Conditions []Condition
	// Since is when the problem that [State.Escalation] addresses began, or when the node became healthy.
	Since Stamp
	// Lag is unknown while replication is stopped. Callers apply their own limit.
	Lag Lag
	// Escalation holds the next remedy. It is set only for the local node.
	Escalation Escalation
	// Direct is true if the state has just come from the node itself. Gossip alone never justifies destroying
	// data.
	Direct bool

	// These are set only for the local node.
	hasSource     bool
	behindPrimary time.Duration // unlike Lag, it is also known while replication is stopped
}

// Condition is one fact about a node, with the arguments for its message and hint. An empty ID means no
// condition.
type Condition struct {
	ID    ID    `json:"id" api:"public"`
	Since Stamp `json:"since,omitzero"`

	Node   string `json:"node,omitempty" api:"public"`   // the actual or presumed primary
	Source string `json:"source,omitempty" api:"public"` // the replication source
	Object string `json:"object,omitempty" api:"public"` // the subject, such as a rebuild, trigger or guard
	Step   Step   `json:"step,omitempty" api:"public"`   // the rebuild's current step
	Path   string `json:"path,omitempty" api:"public"`
	By     string `json:"by,omitempty" api:"public"` // the requesting operator
	At     Stamp  `json:"at,omitzero"`
	// Lag and Limit are the actual and allowed replication lag. Span is any other duration.
	Lag   Seconds `json:"lag_seconds,omitempty"`
	Limit Seconds `json:"limit_seconds,omitempty"`
	Span  Seconds `json:"span_seconds,omitempty"`
	N     int     `json:"n,omitempty"`
	Free  int64   `json:"free_bytes,omitempty"`
	Size  int64   `json:"size_bytes,omitempty"`
	// Thread, Errno and GTID identify a stopped thread, its error and the failed transaction.
	Thread threadKind `json:"thread,omitempty" api:"public"`
	Errno  int        `json:"errno,omitempty"`
	GTID   string     `json:"gtid,omitempty" api:"public"`
	// MariaDB selects that SQL dialect for hints. Channel is the connection that MariaDB statements must name:
	// without it they succeed but do nothing (tested on 10.11).
	MariaDB bool   `json:"mariadb,omitempty"`
	Channel string `json:"channel,omitempty" api:"public"`
	// Unacknowledged marks errant transactions for which no client received an OK. It is set only for the local node.
	Unacknowledged bool `json:"-"`
	// CustomHint is a case-specific fix supplied by a safety check or row scan.
	CustomHint string `json:"way,omitempty" api:"public"`
	// Digest tells apart findings whose abbreviated Quoted is the same. It is empty from 0.6.
	Digest string `json:"digest,omitempty" api:"-"`
	// Quoted holds server or tool output, or table names. It may contain row data, so only operators may see it.
	Quoted string `json:"quoted,omitempty"`
}

// withDialect returns c with the fields set that select the SQL syntax in its hint. They say whether the observed
// server is MariaDB and, if so, name its replication channel.
func (c Condition) withDialect(obs *Observation) Condition {
	c.MariaDB = obs.Flavor == mariadb
	if c.MariaDB && obs.Source() != nil {
		c.Channel = obs.Source().Channel
	}
	return c
}

// Is reports whether the condition has any of the traits in t.
func (c Condition) Is(t Trait) bool { return c.ID.Is(t) }

// Same reports whether two conditions are the same occurrence of a fault: they have the same ID, error number, GTID and
// start time.
func (c Condition) Same(o Condition) bool {
	return c.ID == o.ID && c.Errno == o.Errno && c.GTID == o.GTID && c.Since.Equal(o.Since.Time)
}

// With returns the state with conditions added, sorted by severity.
func (s State) With(more ...Condition) State {
	if len(more) > 0 {
		s.Conditions = slices.Concat(s.Conditions, more)
		slices.SortStableFunc(s.Conditions, func(a, b Condition) int { return b.ID.severity() - a.ID.severity() })
	}
	return s
}

// WithProgress returns s with the conditions that a running rebuild or drill (test rebuild) implies. [Assess] does not
// add them, because it runs only after a probe, and a rebuild advances between probes. p may be nil.
func (s State) WithProgress(p *Progress) State {
	if p == nil || !p.ChangesServer() && (p.Step == StepKeep || p.Step == StepSettle) { // it only saves or deletes its clone
		return s
	}
	if p.Kind() == KindRestoreTest {
		return s.With(Condition{ID: TestingRestore})
	}
	if !p.ChangesServer() {
		return s.With(Condition{ID: Drilling})
	}

	s = s.With(Condition{ID: Rebuilding, Object: p.Trigger, Step: p.Step})
	if p.OutOfService() {
		return s.With(Condition{ID: Swapping, Object: p.Trigger, Step: p.Step})
	}
	return s
}

// first returns the most severe matching condition, or the zero Condition.
func (s State) first(match func(Condition) bool) Condition {
	if i := slices.IndexFunc(s.Conditions, match); i >= 0 {
		return s.Conditions[i]
	}
	return Condition{}
}

// Find returns the most severe condition with any of the traits in t, or the zero Condition.
func (s State) Find(t Trait) Condition { return s.first(func(c Condition) bool { return c.Is(t) }) }

// Is reports whether any of the node's conditions has any of the traits in t. A trait is a property that several
// conditions share, such as [Dead] or [DataFault].
func (s State) Is(t Trait) bool { return s.Find(t).ID != "" }

// Get returns the condition with this id, or the zero Condition.
func (s State) Get(id ID) Condition { return s.first(func(c Condition) bool { return c.ID == id }) }

// Has reports whether the node has the condition.
func (s State) Has(id ID) bool { return s.Get(id).ID != "" }

// MainCondition returns the most severe condition that has a reason (the code that status and metrics show), or the
// zero Condition if the node is healthy. The permission to rebuild (the rebuild lease) is granted for this condition.
// If a safety check makes an exception for certain conditions, it looks only at this one.
func (s State) MainCondition() Condition {
	return s.first(func(c Condition) bool { return c.ID.reason() != noReason })
}

// Fault returns the most severe condition that stops or delays replication, or the zero Condition.
func (s State) Fault() Condition {
	return s.first(func(c Condition) bool { return c.ID.isFault() && !s.ignoresAsFault(c) })
}

// ignoresAsFault reports whether the condition c is ignored when the node's fault and its remedy are determined. A data
// fault on the primary is ignored, because the primary keeps serving and is never rebuilt. A host fault, such as a full
// disk, is ignored if the node has [CommitsWaitForDisk]. Only a writable server without a source gets that condition,
// so there is no replication for the disk to block.
func (s State) ignoresAsFault(c Condition) bool {
	if s.Role == RolePrimary && c.Is(DataFault) {
		return true
	}
	return c.Is(HostFault) && s.Has(CommitsWaitForDisk)
}

// Replicates reports whether both replication threads run, even if the replica lags. It is also true for a healthy
// primary, which needs no threads.
func (s State) Replicates() bool { return s.CaughtUp() || s.Fault().Is(lagOnly) }

// CaughtUp reports whether the node has no fault, where too much lag also counts as a fault. So it is true for a
// replica that replicates within its own sidecar's lag limit, and for a healthy primary.
func (s State) CaughtUp() bool { return s.Fault().ID == "" }

// DataDefect returns a known data problem that promoting the node would spread to the cluster, or the zero
// Condition.
func (s State) DataDefect() Condition {
	return s.first(func(c Condition) bool {
		affectsData := c.Is(DataFault) || c.ID == Filtered || c.ID == Delayed
		return affectsData && c.ID.spec().forbids&(Promote|PromoteFirst) != 0
	})
}

// DataDamage returns a problem with the node's data that only a clone can fix. Replication may be running despite it.
// The result is the zero Condition if there is no such problem.
func (s State) DataDamage() Condition {
	return s.first(func(c Condition) bool { return c.Is(DataFault) && c.Is(NeedsCopy) })
}

// Divergence returns the condition that says that the node's data differs from its source's, or the zero Condition. The
// cause may lie with the source rather than with this node. The result is also zero if an operator has decided to
// discard the node's GTID history.
func (s State) Divergence() Condition {
	if s.Has(DiscardedHistory) || s.Has(PredatesRestore) {
		return Condition{}
	}
	return s.first(func(c Condition) bool { return c.Is(Diverged) && !s.ignoresAsFault(c) })
}

// OnlyMissingData reports whether none of the node's known problems suggests that it has data which its source lacks.
// The node may itself lack data. It is also true for a node without problems.
func (s State) OnlyMissingData() bool {
	return s.first(func(c Condition) bool { return c.ID.reason() != noReason && !c.Is(noExtraData) }).ID == ""
}

// Purged reports whether the source can no longer send the binary logs that the node needs, because they are purged or
// corrupt.
func (s State) Purged() bool { return s.Has(Purged) || s.Has(SourceBinlogCorrupt) }

// WasPrimary reports whether the node is a former primary that has not rejoined as a read-only replica.
func (s State) WasPrimary() bool { return s.Has(FormerPrimary) || s.Is(NeedsReadOnly) }

// Eligibility is the answer to whether a node may be used for something.
type Eligibility int

// The results of [State.May]. Any action that changes data requires Yes.
const (
	NotKnown Eligibility = iota
	No
	Yes
)

// Blockers returns the conditions that rule out using the node for the given purpose, such as serving reads or being
// the donor of a clone. The most severe comes first. Some purposes require a state from a direct query of the node. For
// those, [SecondHand] is added if s comes from gossip.
func (s State) Blockers(u Use) (blockers []Condition) {
	for _, c := range s.Conditions {
		if s.forbiddenUses(c)&u != 0 {
			blockers = append(blockers, c)
		}
	}
	if !s.Direct && SecondHand.spec().forbids&u != 0 {
		blockers = append(blockers, Condition{ID: SecondHand})
	}
	return blockers
}

// forbiddenUses returns the uses of this node, such as serving reads or being promoted, that the condition c rules out.
// A condition rules out fewer uses on the primary than on a replica. The primary is the source of truth, so it remains
// a valid donor as long as its mysqld can serve a clone. HoldOnlyCopy is the use of holding data that is about to be
// deleted from another node.
func (s State) forbiddenUses(c Condition) Use {
	forbids := c.ID.spec().forbids
	switch {
	case s.Role != RolePrimary, c.Is(Unresponsive | appliesToPrimary):
		return forbids
	case c.Is(NeedsReadOnly): // the node or the caller has an outdated primary record
		return forbids & (CountAsServing | HoldOnlyCopy)
	case c.Is(betweenRoles):
		return forbids & HoldOnlyCopy
	case s.ignoresAsFault(c):
		return forbids & (HoldOnlyCopy | Promote)
	}
	return forbids &^ Donate
}

// May reports whether the node may be used for the given purpose, such as serving reads or being the donor of a clone.
// If u combines several purposes, all must be allowed. It returns NotKnown if the only obstacle is that the node's
// state is uncertain.
func (s State) May(u Use) Eligibility {
	blockers := s.Blockers(u)
	switch {
	case len(blockers) == 0:
		return Yes
	case slices.ContainsFunc(blockers, func(c Condition) bool { return !c.Is(uncertain) }):
		return No
	}
	return NotKnown
}

// WhyNot explains why the node may not be used for the given purpose, such as serving reads or being the donor of a
// clone. It returns "" if [State.May] is Yes. The text never includes output from mysqld.
func (s State) WhyNot(u Use) string {
	if blockers := s.Blockers(u); len(blockers) > 0 {
		return s.MessageFor(blockers[0])
	}
	return ""
}
