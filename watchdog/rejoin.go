package watchdog

import (
	"fmt"
	"strings"
	"time"

	"resilver/config"
)

// detached says that a failover tool has taken a replica off its source: orchestrator writes
// such an address.
func (s *SourceStatus) detached() bool { return strings.HasPrefix(s.Host, "//") }

// leftBehind is since when a node is to follow another server than now.
type leftBehind struct {
	primary string
	since   Stamp
}

func (b leftBehind) at(primary string, now time.Time) leftBehind {
	if primary == "" || b.primary != primary {
		return leftBehind{primary, StampOf(now)}
	}
	return b
}

// astray is the diagnosis of a server that gets nothing of what the primary writes, and that an
// operator has to have follow it.
func (d Diagnosis) astray(s Station) Diagnosis {
	switch {
	case s.Is == Unattached && d.Reason == ReasonNoSource:
	case s.Is == Elsewhere && d.Class == ClassHealthy && d.Reason == "":
		d.Reason, d.Plain, d.Detail = ReasonOtherSource, s.words(), s.words()
	default:
		return d
	}
	d.WayOut = fmt.Sprintf("`resilver rejoin` there has it follow %s", s.Primary)
	return d
}

// leftBehind is the diagnosis of a node that is to follow the primary. own is what only it
// has, nil for nothing that is known.
func (d Diagnosis) leftBehind(s Station, since Stamp, v View, own *Doubt, p Policy) Diagnosis {
	if s.Follows() == "" {
		return d
	}
	d.Joins, d.Since, d.Rung, d.Cures, d.Evidence = s.Primary, since, RungWait, nil, Evidence{}
	switch s.Is {
	case Closed:
		d.Reason = ReasonFormerPrimary
	case Ahead:
		d.Reason = ReasonAhead
	default:
		d.Reason = ReasonOtherSource
	}
	d.Plain = s.words()
	d.Detail, d.WayOut = d.Plain, fmt.Sprintf("`resilver rejoin` there has it follow %s", s.Primary)
	if own != nil && own.Reason == ReasonErrant {
		d.Detail = cut(d.Plain + "; " + own.Detail)
		d.Plain += ", and has transactions of its own"
		d.WayOut = fmt.Sprintf("`resilver rejoin` there keeps them in an archive, takes them back, and has it follow %s; else replay them at %s first", s.Primary, s.Primary)
	}
	if p.Follow == config.FollowAuto && !p.Observes() {
		d.Rung, d.Cures, d.Due = RungFollow, []Rung{RungFollow, RungRebuild}, StampOf(since.Add(p.BrokenFor))
		if len(followersOf(v, v.Nodes[v.Self])) > 0 { // these go first, or they would be left in a chain
			d.Due = StampOf(d.Due.Add(p.BrokenFor))
		}
	}
	return d
}
