package watchdog

import (
	"context"
	"time"

	"resilver/watchdog/state"
)

// SwitchOrder asks the primary's sidecar for another primary: package healing/role.
type SwitchOrder struct {
	To       string   `json:"to"`       // empty: the best one
	Plan     bool     `json:"plan"`     // only say what would be done
	Override []string `json:"override"` // ids of guards that may fail
	By       string   `json:"by"`
	// Epoch is that of the record which the asker saw: an order that arrives twice is one switch.
	Epoch uint64 `json:"epoch"`
}

// Switched is what a switch has come to, or would.
type Switched struct {
	From string `json:"from"`
	To   string `json:"to" tell:"always"`
	// PassedOver are the replicas that came before To, and do not fit.
	PassedOver []Candidate `json:"passed_over" tell:"always"`
	Guards     []Guard     `json:"guards" tell:"always"`
	Steps      []string    `json:"steps" tell:"always"`
	// RestedSeconds is for how long no server accepted writes; null: no switch was made.
	RestedSeconds *float64 `json:"rested_seconds"`
	// Left is what is not done yet, and goes on by itself.
	Left []string `json:"left" tell:"always"`
}

// Duties are what a server does as the primary beside taking writes, and what it could do.
type Duties struct {
	// SemiSync is as in state.Switch; Awaits and Acknowledges say that it has the source's side,
	// and the replica's, on or off.
	SemiSync     map[string]string `json:"semi_sync,omitempty"`
	Awaits       bool              `json:"awaits"`
	Acknowledges bool              `json:"acknowledges"`

	Events    []state.Event `json:"events,omitempty"` // that are enabled
	Scheduler bool          `json:"scheduler"`
	// Grant is the statement without which the sidecar may not alter events; empty: it may.
	Grant string `json:"grant,omitempty"`
	// Privileged are accounts with a session from elsewhere that read_only does not hold back.
	Privileged []string `json:"privileged,omitempty"`
}

// Standing is what a node says of itself before a switch.
type Standing struct {
	PeerState
	Duties Duties `json:"duties"`
	// Follows says that it is to follow the next primary at once, and Stays why it could not.
	Follows bool   `json:"follows"`
	Stays   string `json:"stays,omitempty"`
}

// Party is a node's sidecar, as the one that makes a switch asks it.
type Party interface {
	// Switch is asked of the primary. An answer whose guards do not all pass is no error.
	Switch(ctx context.Context, o SwitchOrder) (Switched, error)
	// Standing is the node's, before next becomes the primary.
	Standing(ctx context.Context, next string) (Standing, error)
	// Await returns once the node's server has executed a position, or fails after a while.
	Await(ctx context.Context, position string, within time.Duration) error
	// Move has the node do now what the group's record asks of it. Where that was to open its
	// server, it says how long after the question that was open.
	Move(ctx context.Context) (opened time.Duration, err error)
}

// Resigned is a primary that is closed to writers; on MariaDB to all accounts until Release.
type Resigned interface {
	// Position is all that it has, and an error where it is closed no more.
	Position(ctx context.Context) (string, error)
	// Release leaves it read-only, and lets go of the rest.
	Release(ctx context.Context)
}
