package state

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"
)

// stampLayout is RFC 3339 in UTC with exactly three decimals.
const stampLayout = "2006-01-02T15:04:05.000Z"

// Stamp is a timestamp in resilver's format: RFC 3339 in UTC with exactly three decimals. The zero Stamp is
// null in JSON.
type Stamp struct{ time.Time }

// NodeTimes is one moment as the clocks of several nodes show it, by node name.
type NodeTimes map[string]Stamp

// Add returns the moment that is d later.
func (t NodeTimes) Add(d time.Duration) NodeTimes {
	later := maps.Clone(t)
	for node, at := range t {
		later[node] = StampOf(at.Add(d))
	}
	return later
}

// StampOf returns t as a Stamp, cut to the millisecond.
func StampOf(t time.Time) Stamp {
	if t.IsZero() {
		return Stamp{}
	}
	return Stamp{t.UTC().Truncate(time.Millisecond)}
}

// String formats the time in UTC. It returns "" for the zero time.
func (s Stamp) String() string {
	if s.IsZero() {
		return ""
	}
	return s.UTC().Format(stampLayout)
}

// MarshalJSON writes the timestamp, or null if it is zero.
func (s Stamp) MarshalJSON() ([]byte, error) {
	if s.IsZero() {
		return []byte("null"), nil
	}
	return json.Marshal(s.String())
}

// UnmarshalJSON reads any RFC 3339 instant, or null.
func (s *Stamp) UnmarshalJSON(b []byte) error {
	var text *string
	if err := json.Unmarshal(b, &text); err != nil {
		return fmt.Errorf("read a time: %w", err)
	}
	if text == nil || *text == "" {
		*s = Stamp{}
		return nil
	}

	t, err := time.Parse(time.RFC3339, *text)
	if err != nil {
		return fmt.Errorf("read a time: %w", err)
	}
	*s = StampOf(t)
	return nil
}

// Lag is how far a replica is behind its source. An unknown lag must not be treated as zero.
type Lag struct {
	Behind time.Duration
	Known  bool
}

// Seconds returns the lag in seconds, or nil if it is unknown.
func (l Lag) Seconds() *float64 {
	if !l.Known {
		return nil
	}
	s := l.Behind.Seconds()
	return &s
}
