package state

import (
	"slices"
	"time"
)

// This file keeps the age of a fault when this host's clock is set. Remedies are due by that age.

// minClockStep is the smallest change of the wall clock that counts as a step.
const minClockStep = time.Second

// ClockSteps returns by how much the wall clock has been set between two results of [time.Now].
func ClockSteps(from, to time.Time) time.Duration {
	return to.Round(0).Sub(from.Round(0)) - to.Sub(from)
}

// findingDate is the date that another component has given to a fault of the data, and what it is by today's clock.
type findingDate struct {
	id           ID
	given, since Stamp
}

// followClock moves every remembered date by the steps that the clock has made since the last pass.
func (m *Memory) followClock(steps time.Duration) {
	step := steps - m.clockSteps
	if step.Abs() < minClockStep {
		return
	}
	m.clockSteps = steps

	r := &m.replication
	dates := []*Stamp{&r.classSince, &r.faultSince, &r.needsRebuildSince, &r.runningSince, &r.attempts.Last, &r.attempts.PostponedUntil}
	m.previous, m.findings = slices.Clone(m.previous), slices.Clone(m.findings)
	for i := range m.previous {
		dates = append(dates, &m.previous[i].Since)
	}
	for i := range m.findings {
		dates = append(dates, &m.findings[i].since)
	}
	for _, date := range dates {
		if !date.IsZero() {
			*date = StampOf(date.Add(step))
		}
	}
}

// dateConditions sets Since on the conditions. A fault of the data brings its own date, which may be from before a step
// of the clock. It gets the date that it had in the last pass, and never one in the future.
func (m *Memory) dateConditions(conditions []Condition, now time.Time) {
	var findings []findingDate
	for i, c := range conditions {
		switch {
		case c.Since.IsZero():
			conditions[i].Since = m.conditionSince(c, now)
		case c.ID == HistoryLost: // its date names the accept that it results from, and no remedy is due by its age
		case c.Is(DataFault):
			date := findingDate{id: c.ID, given: c.Since, since: c.Since}
			same := func(known findingDate) bool { return known.id == c.ID && known.given.Equal(c.Since.Time) }
			if known := slices.IndexFunc(m.findings, same); known >= 0 {
				date = m.findings[known]
			} else if c.Since.After(now) {
				date.since = StampOf(now)
			}
			conditions[i].Since = date.since
			findings = append(findings, date)
		}
	}
	m.findings = findings
}
