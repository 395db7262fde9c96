package state

import (
	"slices"
)

// State is what a node is. Assess makes that of this node, once a pass; View.StateOf and
// PeerState.State make those of the others. Who decides goes by May, by traits and by Turn;
// class, reason and health are for who speaks (words.go).
type State struct {
	Role Role
	// Conditions are all that is not as it should be, the gravest first.
	Conditions []Condition
	// Since is when that began which Turn is about; of a node that is well, since when it is.
	Since Stamp
	// Lag is how far it is behind; unknown where replication stands still. Who asks has the limit.
	Lag Lag
	// Escalation is the cure whose turn it is; only the node itself knows that.
	Escalation Escalation
	// Direct says that the node has told this itself, just now. Gossip alone destroys nothing.
	Direct  bool
	sourced bool // its server has a source; only the node itself knows that
}

// Condition is one thing that is so of a node, with the arguments that its words have places for.
type Condition struct {
	ID    ID    `json:"id" tell:"all"`
	Since Stamp `json:"since,omitzero"`

	Node   string `json:"node,omitempty" tell:"all"`   // the primary, or who may be that
	Source string `json:"source,omitempty" tell:"all"` // whom it replicates from
	Object string `json:"object,omitempty" tell:"all"` // what it is about: a rebuild, its trigger, a guard
	Step   Step   `json:"step,omitempty" tell:"all"`   // of that rebuild
	Path   string `json:"path,omitempty" tell:"all"`
	By     string `json:"by,omitempty" tell:"all"` // the operator who wanted it
	At     Stamp  `json:"at,omitzero"`
	// Lag is how far it is behind, Limit how far it may be, and Span how long something else takes.
	Lag   Seconds `json:"lag_seconds,omitempty"`
	Limit Seconds `json:"limit_seconds,omitempty"`
	Span  Seconds `json:"span_seconds,omitempty"`
	N     int     `json:"n,omitempty"`
	Free  int64   `json:"free_bytes,omitempty"`
	Size  int64   `json:"size_bytes,omitempty"`
	// Thread is the one that stands, at an error with that number, in that transaction.
	Thread place  `json:"thread,omitempty" tell:"all"`
	Errno  int    `json:"errno,omitempty"`
	GTID   string `json:"gtid,omitempty" tell:"all"`
	// MariaDB says that statements are to be in its dialect, and Channel which connection they
	// have to name there: without it they succeed, and do nothing (tried on 10.11).
	MariaDB bool   `json:"mariadb,omitempty"`
	Channel string `json:"channel,omitempty" tell:"all"`
	// CustomHint is what a guard, or the comparison of rows, names as the end of this very case.
	CustomHint string `json:"way,omitempty" tell:"all"`
	// Quoted is what a server or a tool says, or names of tables. It may hold rows, and is for
	// operators only.
	Quoted string `json:"quoted,omitempty"`
}

// at is the condition with what its statements need at that server.
func (c Condition) at(obs *Observation) Condition {
	if c.MariaDB = obs.Flavor == mariadb; c.MariaDB && obs.Source() != nil {
		c.Channel = obs.Source().Channel
	}
	return c
}

// Is says that it has one of these traits.
func (c Condition) Is(t Trait) bool { return c.ID.Is(t) }

// Same says that two are one fault, seen at two looks.
func (c Condition) Same(o Condition) bool {
	return c.ID == o.ID && c.Errno == o.Errno && c.GTID == o.GTID && c.Since.Equal(o.Since.Time)
}

// With is the state with further conditions.
func (s State) With(more ...Condition) State {
	if len(more) > 0 {
		s.Conditions = slices.Concat(s.Conditions, more)
		slices.SortStableFunc(s.Conditions, func(a, b Condition) int { return b.ID.gravity() - a.ID.gravity() })
	}
	return s
}

// WithProgress is the state of a node whose sidecar has come so far with a rebuild or a drill, which
// goes on between two passes.
func (s State) WithProgress(p *Progress) State {
	if p == nil || p.IsDrill() && p.Step == StepSettle { // all that is left is to remove its copy, without the lease
		return s
	}
	if p.IsDrill() {
		return s.With(Condition{ID: Drilling})
	}
	s = s.With(Condition{ID: Rebuilding, Object: p.Trigger, Step: p.Step})
	if p.OutOfService() {
		return s.With(Condition{ID: Swapping, Object: p.Trigger, Step: p.Step})
	}
	return s
}

// first is the gravest condition of which is holds; one without an id where there is none.
func (s State) first(is func(Condition) bool) Condition {
	if i := slices.IndexFunc(s.Conditions, is); i >= 0 {
		return s.Conditions[i]
	}
	return Condition{}
}

// Find is the gravest condition that has one of these traits; one without an id where there is none.
func (s State) Find(t Trait) Condition { return s.first(func(c Condition) bool { return c.Is(t) }) }

// Is says that a condition has one of these traits.
func (s State) Is(t Trait) bool { return s.Find(t).ID != "" }

// Get is that condition; one without an id where the node is not in it.
func (s State) Get(id ID) Condition { return s.first(func(c Condition) bool { return c.ID == id }) }

// Has says that the node is in that condition.
func (s State) Has(id ID) bool { return s.Get(id).ID != "" }

// MainCondition is the condition that is offered as the reason, and that a lease is granted for; one
// without an id where the node is well. What allows more than usual goes by this one alone.
func (s State) MainCondition() Condition {
	return s.first(func(c Condition) bool { return c.ID.reason() != unsaid })
}

// Fault is the gravest condition that keeps it from replicating, or from doing so in time; one
// without an id where there is none.
func (s State) Fault() Condition {
	return s.first(func(c Condition) bool { return c.ID.isFault() && !s.spares(c) })
}

// spares says that a condition changes neither a node's class nor what is done to it. The primary
// serves, and is never rebuilt, whatever was found in its data; and a server without a source
// has no replication that a disk could hold up.
func (s State) spares(c Condition) bool {
	return s.Role == RolePrimary && c.Is(DataFault) || c.Is(HostFault) && s.Has(CommitsWaitForDisk)
}

// Replicates says that both threads run, or that there is none to run; it may be behind.
func (s State) Replicates() bool { return s.CaughtUp() || s.Fault().Is(late) }

// CaughtUp says that it replicates, and is no further behind than its own sidecar allows.
func (s State) CaughtUp() bool { return s.Fault().ID == "" }

// DataDefect is what is wrong with its data, which would be everybody's if it became the primary; one
// without an id where nothing is known to be.
func (s State) DataDefect() Condition {
	return s.first(func(c Condition) bool {
		return (c.Is(DataFault) || c.ID == Filtered || c.ID == Delayed) && c.ID.row().forbids&(Promote|PromoteFirst) != 0
	})
}

// Divergence is the condition in which its data are not its source's, for a cause that may be
// upstream; one without an id where there is none, or an operator has given these data up.
func (s State) Divergence() Condition {
	if s.Has(DiscardedHistory) {
		return Condition{}
	}
	return s.first(func(c Condition) bool { return c.Is(Diverged) && !s.spares(c) })
}

// OnlyMissingData says that nothing is known of it but that it lacks something: it has nothing that its
// source has not.
func (s State) OnlyMissingData() bool {
	return s.first(func(c Condition) bool { return c.ID.reason() != unsaid && !c.Is(lacking) }).ID == ""
}

// Purged says that its source can no longer give it what it lacks.
func (s State) Purged() bool { return s.Has(Purged) || s.Has(SourceBinlogCorrupt) }

// WasPrimary says that the server was the primary before another, and does not follow that.
func (s State) WasPrimary() bool { return s.Has(FormerPrimary) || s.Is(NeedsReadOnly) }

// Eligibility is the answer to whether a node may be used for something.
type Eligibility int

// The three answers. Whatever is done to data wants Yes.
const (
	NotKnown Eligibility = iota
	No
	Yes
)

// Blockers are the conditions that forbid one of these uses, the gravest first.
func (s State) Blockers(u Use) (out []Condition) {
	for _, c := range s.Conditions {
		if s.forbidden(c)&u != 0 {
			out = append(out, c)
		}
	}
	if !s.Direct && SecondHand.row().forbids&u != 0 {
		out = append(out, Condition{ID: SecondHand})
	}
	return out
}

// forbidden is what a condition forbids this node. The primary's data are those that the others
// are held against, so that it gives what it has for as long as its server can.
func (s State) forbidden(c Condition) Use {
	forbids := c.ID.row().forbids
	switch {
	case s.Role != RolePrimary, c.Is(Unresponsive | ofServer):
		return forbids
	case c.Is(NeedsReadOnly): // its record or the asker's is out of date
		return forbids & (CountAsServing | HoldOnlyCopy)
	case c.Is(between):
		return forbids & HoldOnlyCopy
	case s.spares(c):
		return forbids & (HoldOnlyCopy | Promote)
	}
	return forbids &^ Donate
}

// May says whether the node may be used for all of these.
func (s State) May(u Use) Eligibility {
	against := s.Blockers(u)
	switch {
	case len(against) == 0:
		return Yes
	case slices.ContainsFunc(against, func(c Condition) bool { return !c.Is(unsure) }):
		return No
	}
	return NotKnown
}

// WhyNot says why May is not Yes, in words that quote nobody; empty where it is.
func (s State) WhyNot(u Use) string {
	if against := s.Blockers(u); len(against) > 0 {
		return s.MessageFor(against[0])
	}
	return ""
}
