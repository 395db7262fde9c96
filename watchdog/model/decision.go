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
	// Cure is what ends the refusal: a command, a setting, or that it passes by
	// itself, and when. Empty where the guard passes.
	Cure string `json:"cure" tell:"all"`
}

// Candidate is one possible donor and why it does or does not fit.
type Candidate struct {
	Name    string   `json:"name"`
	Score   float64  `json:"score"`
	Fit     bool     `json:"fit"`
	Reasons []string `json:"reasons" tell:"always"`
	// Wait says that only a passing condition keeps it from being fit, such
	// as a backup it is serving.
	Wait bool `json:"-"`
}

// Decision is what is to be done now and why.
type Decision struct {
	Rung     state.Rung
	WouldAct bool // every guard of the rung passes
	Guards   []Guard
	Donors   []Candidate
	Donor    string // the best fitting candidate
	Warnings []string
	Method   string
	Repairs  bool            // single rows are repaired first, and maybe nothing is copied
	Already  bool            // they are as the primary has them by now, and no others may be touched: other replicas stand alike
	Own      bool            // this node has transactions that the primary lacks
	Rewinds  bool            // nothing is copied: what only this node has is taken back, and it follows the primary
	Copies   string          // why a fault of single rows costs a copy all the same; empty for others
	Bytes    int64           // estimate of the copy, 0: unknown
	Unlogged state.Condition // that the primary has what it can give to no replica; without an id where it has not
	Copy     string          // the id of the rebuild whose finished copy waits: nothing is copied, but that is placed
	Useless  *Guard          // for which that copy is given up; nil: it is not
	Weighed  bool            // all facts were asked for; else it is a first, cheap look
}

// Failing returns the guards that do not pass.
func Failing(guards []Guard) []Guard {
	return slices.DeleteFunc(slices.Clone(guards), func(g Guard) bool { return g.Verdict == Pass })
}
