package admin

import (
	"encoding/json"
	"fmt"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// Text is a string that is null on the wire where it is empty.
type Text string

// MarshalJSON writes null for the empty Text.
func (t Text) MarshalJSON() ([]byte, error) {
	if t == "" {
		return []byte("null"), nil
	}
	return json.Marshal(string(t))
}

// UnmarshalJSON reads a string or null.
func (t *Text) UnmarshalJSON(b []byte) error {
	var s *string
	if err := json.Unmarshal(b, &s); err != nil {
		return fmt.Errorf("read a text: %w", err)
	}
	*t = ""
	if s != nil {
		*t = Text(*s)
	}
	return nil
}

// List is a slice that is [] on the wire where it is nil.
type List[T any] []T

// MarshalJSON writes [] for a nil List.
func (l List[T]) MarshalJSON() ([]byte, error) {
	if l == nil {
		return []byte("[]"), nil
	}
	return json.Marshal([]T(l))
}

// Primary names the node that the group holds for the primary; null before there is one.
type Primary struct {
	Node Text `json:"node"`
}

// Lease is what this node's copy of the raft machine says.
type Lease struct {
	ClusterID Text              `json:"cluster_id"`
	Quorum    bool              `json:"quorum"`
	Leader    Text              `json:"leader"`
	Lease     *LeaseStatus      `json:"lease"`
	Pauses    List[PauseStatus] `json:"pauses"`
	Breaker   BreakerStatus     `json:"breaker"`
	LastToken uint64            `json:"last_token"`
	Voters    List[string]      `json:"voters"`
	Applied   uint64            `json:"applied"`
	// LeaseUnknownSince is as in Status.
	LeaseUnknownSince state.Stamp `json:"lease_unknown_since"`
}

func leaseStateOf(l watchdog.LeaseState) Lease {
	return Lease{
		ClusterID: Text(l.ClusterID), Quorum: l.Quorum, Leader: Text(l.Leader), Lease: leaseOf(l.InForce()),
		Pauses: pausesOf(l.Pauses), Breaker: breakerOf(l.Breaker), LastToken: l.LastToken,
		Voters: l.Voters, Applied: l.Applied, LeaseUnknownSince: l.Lapsed,
	}
}
