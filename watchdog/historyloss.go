package watchdog

import (
	"cmp"
	"fmt"
	"slices"

	"resilver/config/quote"
)

// Doubt is why a node's data are not trusted, though it may replicate without an
// error.
type Doubt struct {
	Class  Class // replaces the diagnosed one, unless empty
	Reason string
	Detail string
	WayOut string // what ends it, where it does not end by itself
	Since  Stamp
}

// Gravest is the doubt that weighs most, of equals the first, nil where there is none: tables
// that are still being compared hide none that is missing.
func Gravest(doubts ...*Doubt) *Doubt {
	return slices.MaxFunc(doubts, func(a, b *Doubt) int { return cmp.Compare(a.weight(), b.weight()) })
}

func (d *Doubt) weight() int {
	switch {
	case d == nil:
		return 0
	case d.Class != "": // it changes what is done
		return 4
	case !FlawOf(d.Reason).Counts():
		return 3
	case !FlawOf(d.Reason).MayLead():
		return 2
	}
	return 1
}

// Loss is history that went backwards: the primary lacks what a primary once
// had, and this node may hold it still.
type Loss struct {
	Primary string `json:"primary"` // its node
	What    string `json:"what"`
	GTIDs   string `json:"gtids"` // what is lost there, the first of them; empty: its numbers are given again
	Since   Stamp  `json:"since"`
	// Settled is the operator's decision that another node's data count; empty
	// before it.
	Settled string `json:"settled"`
}

// Accepted is an operator's decision, after a loss, that the data of a node count.
type Accepted struct {
	Node string `json:"node"`
	By   string `json:"by"`
	At   Stamp  `json:"at"`
}

func (a *Accepted) String() string {
	return fmt.Sprintf("%s has accepted the data of %s at %s", a.By, a.Node, a.At)
}

// Doubt words what follows from a loss. Until an operator has decided nothing is
// rebuilt: these data may be the only copy of what the primary lost. now is the
// present primary, empty where that is not known.
func (l *Loss) Doubt(now string) *Doubt {
	what := l.What
	if l.GTIDs != "" {
		what += ", and lacks " + l.GTIDs
	}
	if l.Settled != "" {
		return &Doubt{Class: ClassDivergent, Reason: ReasonOtherHistory, Since: l.Since,
			Detail: fmt.Sprintf("%s; %s: this node is rebuilt", what, l.Settled)}
	}
	return &Doubt{Class: ClassUnknown, Reason: ReasonHistoryLost, Since: l.Since,
		Detail: what + "; nothing is rebuilt until an operator says which data count",
		WayOut: fmt.Sprintf("`resilver accept %s` rebuilds the others from it; to keep another node's data, promote that node first and accept it", quote.Shell(cmp.Or(now, l.Primary)))}
}

// dubious says that the data are in doubt, and not replication.
func (d *Diagnosis) dubious() bool {
	return d.Reason == ReasonObjectsMissing || d.Reason == ReasonHistoryLost || d.Reason == ReasonOtherHistory
}

// doubted is the diagnosis of a server whose data are in doubt. The primary keeps
// its class: it serves, and is never rebuilt.
func (d Diagnosis) doubted(by *Doubt, role Role) Diagnosis {
	well := d.Class.Replicates()
	switch {
	case by == nil || d.Class == ClassUnreachable || by.Class == "" && (!well || role == RolePrimary):
		return d
	case by.Class != "" && role != RolePrimary:
		d.Class, d.Since, d.Evidence, d.Cures, d.Rung = by.Class, by.Since, Evidence{}, nil, ""
	}
	d.Reason, d.Detail, d.Plain, d.WayOut = by.Reason, by.Detail, by.plain(), by.WayOut
	return d
}

// plain is as much of the detail as quotes nobody.
func (d *Doubt) plain() string {
	if words := FlawOf(d.Reason).Words; words != "" {
		return "it " + words
	}
	return ""
}
