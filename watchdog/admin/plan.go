package admin

import (
	"slices"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// Plan is what the node's sidecar would do now, and why.
type Plan struct {
	Node      string                   `json:"node"`
	Diagnosis PlanDiagnosis            `json:"diagnosis"`
	Rung      Text                     `json:"rung"`
	WouldAct  bool                     `json:"would_act"`
	Guards    List[watchdog.Guard]     `json:"guards"`
	Donors    List[watchdog.Candidate] `json:"donors"`
	Method    Text                     `json:"method"`
	// Repairs says that single rows are repaired first, and maybe nothing is copied.
	Repairs bool `json:"repairs"`
	// Rewinds says that nothing is copied: what only this node has is archived and taken back.
	Rewinds  bool         `json:"rewinds"`
	Estimate Estimate     `json:"estimate"`
	Warnings List[string] `json:"warnings"`
}

// PlanDiagnosis is the judgement that a Plan rests on.
type PlanDiagnosis struct {
	Class  state.Class `json:"class"`
	Reason Text        `json:"reason"`
	Detail Text        `json:"detail"`
	Cure   Text        `json:"cure"` // what ends it where nothing is done by itself
	Since  state.Stamp `json:"since"`
	// Ladder is what is tried against the fault, in which order.
	Ladder Text `json:"ladder"`
}

// Estimate is what a rebuild is expected to take; nil is unknown.
type Estimate struct {
	Bytes         *int64   `json:"bytes"`
	CopySeconds   *float64 `json:"copy_seconds"`
	OutageSeconds *float64 `json:"outage_seconds"`
}

// PlanOf puts a decision on the wire.
func PlanOf(node string, diag state.Diagnosis, d watchdog.Decision, e Estimate) Plan {
	donors := slices.Clone(d.Donors)
	for i := range donors {
		donors[i].Reasons = append([]string{}, donors[i].Reasons...)
	}
	return Plan{
		Node: node,
		Diagnosis: PlanDiagnosis{Class: diag.Class, Reason: Text(diag.Reason), Detail: Text(diag.Detail), Cure: Text(diag.Cure),
			Since: diag.Since, Ladder: Text(diag.Ladder)},
		Rung: Text(d.Rung), WouldAct: d.WouldAct, Guards: d.Guards, Donors: donors,
		Method: Text(d.Method), Repairs: d.Repairs, Rewinds: d.Rewinds, Estimate: e, Warnings: d.Warnings,
	}
}
