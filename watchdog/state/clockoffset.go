package state

import "time"

// clockOffsetError is how long a report may be in transit, which [View.ClockOffset] takes for a slow clock.
const clockOffsetError = 2 * time.Second

// ClockOffset is how many seconds one host's clock is ahead of another's.
type ClockOffset int64

// Convert returns what the first host's clock showed when the other's showed t. A zero time stays zero.
func (o ClockOffset) Convert(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return t.Add(time.Duration(o) * time.Second)
}

// ClockOffset returns how far the clock of node is ahead of that of other, from the dates and ages of their reports. An
// offset within the error of that estimate is 0, so clocks that are in sync need no conversion. known is false, and the
// offset 0, without a report of each.
func (v View) ClockOffset(node, other string) (offset ClockOffset, known bool) {
	if node == other {
		return 0, true
	}
	a, b := v.Member(node), v.Member(other)
	if !a.HasReport || !b.HasReport {
		return 0, false
	}

	ahead := a.Time.Add(a.Age).Sub(b.Time.Add(b.Age))
	if ahead.Abs() <= clockOffsetError {
		return 0, true
	}
	return ClockOffset(ahead.Round(time.Second) / time.Second), true
}
