package watchdog

import (
	"cmp"
	"slices"
)

// Doubt is why a node's data are not trusted, though it may replicate without an
// error. healing/census finds tables that are missing, healing/scan rows that differ, and
// healing/witness history that was lost; cmd/internal/sidecar/doubts.go hands the gravest to the loop.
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
