package model

import (
	"fmt"
	"slices"

	"resilver/watchdog/state"
)

// Decision says which remedy is due for a node, whether it may run, and why.
type Decision struct {
	Remedy            state.Remedy
	WouldAct          bool // every guard of the remedy passes
	Guards            []Guard
	Donors            []Candidate
	Donor             string // the best eligible candidate
	Warnings          []string
	Method            string
	RepairRows        bool            // row repair is tried first and may make a clone unnecessary
	AlreadyHasRows    bool            // the rows already match the primary; touch no others, as other replicas stopped too
	HasErrant         bool            // the node has transactions that the primary lacks
	Flashback         bool            // roll back the errant transactions and repoint, instead of cloning
	CopyReason        string          // why a row fault still needs a clone; empty for other faults
	Bytes             int64           // estimated size of the clone; 0 if unknown
	Unlogged          state.Condition // set if the primary has transactions that it cannot send to any replica
	PendingCopyID     string          // the rebuild whose finished clone is swapped in instead of a new one
	CopyInvalidatedBy *Guard          // the guard because of which that clone is discarded, if any
	FullyEvaluated    bool            // all facts were gathered; false for the first, cheap evaluation
}

// Verdict is the result of a guard. [Unknown] blocks an action just as [Fail] does.
type Verdict string

// The verdicts.
const (
	Pass    Verdict = "pass"
	Fail    Verdict = "fail"
	Unknown Verdict = "unknown"
)

// Guard is an evaluated safety check, with the observed and the expected value.
type Guard struct {
	ID          string  `json:"id" api:"public"`
	Verdict     Verdict `json:"verdict" api:"public"`
	Value       string  `json:"value" api:"record"`
	Want        string  `json:"want" api:"public"`
	Reason      string  `json:"reason" api:"record"`
	Overridable bool    `json:"overridable"`
	// Hint says how to fix a failure: a command, a setting, or when it clears automatically. It is empty if the
	// guard passes.
	Hint string `json:"cure" api:"public"`
}

// Failing returns the guards that do not pass.
func Failing(guards []Guard) []Guard {
	return slices.DeleteFunc(slices.Clone(guards), func(g Guard) bool { return g.Verdict == Pass })
}

// Candidate is a node that was evaluated as a donor or for promotion, with the reasons if it is ineligible.
type Candidate struct {
	Name     string   `json:"name"`
	Score    float64  `json:"score"`
	Eligible bool     `json:"fit"`
	Reasons  []string `json:"reasons" api:"always"`
	// TemporarilyIneligible means that all reasons are transient, such as a backup in progress.
	TemporarilyIneligible bool `json:"-"`
	// Unsuitable means that a reason is in the node's configuration or software, and not in its health.
	Unsuitable bool `json:"-"`
	// ExternalTablespaces are the donor's tablespaces outside its datadir, which a backup would lack.
	ExternalTablespaces []string `json:"-"`
}

// AffectedNode replaces the node name in a hint if none is available, as in the manual.
const AffectedNode = "the affected node"

// BreakerHint tells the operator how to close the circuit breaker.
const BreakerHint = "find the cause in `resilver history`, then run `resilver ack`"

// WaitHint returns the hint for a failure that clears automatically, with the time if it is known.
func WaitHint(at state.Stamp) string {
	if at.IsZero() {
		return "wait: this clears automatically"
	}
	return fmt.Sprintf("wait: this clears automatically at %s", at)
}

// OverrideHint returns a suffix for a hint that says how to skip a guard on a node.
func OverrideHint(id, node string) string {
	return SkipHint("resilver rebuild --override "+id, node)
}

// SkipHint returns a suffix for a hint, which tells the operator to run quotedCommand on node to skip a safety check.
func SkipHint(quotedCommand, node string) string {
	return fmt.Sprintf("; to skip this check, run `%s` on %s", quotedCommand, node)
}
