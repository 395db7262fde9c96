package model

import (
	"slices"

	"resilver/watchdog/state"
)

// Verdict is a guard's answer. Unknown counts as fail.
type Verdict string

// The verdicts.
const (
	Pass    Verdict = "pass"
	Fail    Verdict = "fail"
	Unknown Verdict = "unknown"
)

// Guard is one condition that must hold before an action, with what was seen
// and what was wanted.
type Guard struct {
	ID          string  `json:"id" tell:"all"`
	Verdict     Verdict `json:"verdict" tell:"all"`
	Value       string  `json:"value" tell:"record"`
	Want        string  `json:"want" tell:"all"`
	Reason      string  `json:"reason" tell:"record"`
	Overridable bool    `json:"overridable"`
	// Hint is what ends the refusal: a command, a setting, or that it passes by
	// itself, and when. Empty where the guard passes.
	Hint string `json:"cure" tell:"all"`
}

// Candidate is one possible donor and why it does or does not fit.
type Candidate struct {
	Name     string   `json:"name"`
	Score    float64  `json:"score"`
	Eligible bool     `json:"fit"`
	Reasons  []string `json:"reasons" tell:"always"`
	// TemporarilyIneligible says that only a passing condition keeps it from being fit, such
	// as a backup it is serving.
	TemporarilyIneligible bool `json:"-"`
}

// Decision is what is to be done now and why.
type Decision struct {
	Remedy            state.Remedy
	WouldAct          bool // every guard of the rung passes
	Guards            []Guard
	Donors            []Candidate
	Donor             string // the best fitting candidate
	Warnings          []string
	Method            string
	RepairRows        bool            // single rows are repaired first, and maybe nothing is copied
	AlreadyHasRows    bool            // they are as the primary has them by now, and no others may be touched: other replicas stand alike
	HasErrant         bool            // this node has transactions that the primary lacks
	Flashback         bool            // nothing is copied: what only this node has is taken back, and it follows the primary
	CopyReason        string          // why a fault of single rows costs a copy all the same; empty for others
	Bytes             int64           // estimate of the copy, 0: unknown
	Unlogged          state.Condition // that the primary has what it can give to no replica; without an id where it has not
	PendingCopyID     string          // the id of the rebuild whose finished copy waits: nothing is copied, but that is placed
	CopyInvalidatedBy *Guard          // for which that copy is given up; nil: it is not
	FullyEvaluated    bool            // all facts were asked for; else it is a first, cheap look
}

// Failing returns the guards that do not pass.
func Failing(guards []Guard) []Guard {
	return slices.DeleteFunc(slices.Clone(guards), func(g Guard) bool { return g.Verdict == Pass })
}
