package admin

import (
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Plan is what the node's sidecar would do now, and why.
type Plan struct {
	Node      string            `json:"node"`
	Diagnosis state.Diagnosis   `json:"diagnosis"`
	Remedy    state.Remedy      `json:"rung" tell:"always"`
	WouldAct  bool              `json:"would_act"`
	Guards    []model.Guard     `json:"guards" tell:"always"`
	Donors    []model.Candidate `json:"donors" tell:"always"`
	Method    string            `json:"method" tell:"always"`
	// RepairRows says that single rows are repaired first, and maybe nothing is copied.
	RepairRows bool `json:"repairs"`
	// Flashback says that nothing is copied: what only this node has is archived and taken back.
	Flashback bool     `json:"rewinds"`
	Estimate  Estimate `json:"estimate"`
	Warnings  []string `json:"warnings" tell:"always"`
}

// Estimate is what a rebuild is expected to take; nil is unknown. The copy goes by the cluster's
// last rebuild that healed or drill that passed, the outage by the last that healed.
type Estimate struct {
	Bytes         *int64   `json:"bytes"`
	CopySeconds   *float64 `json:"copy_seconds"`
	OutageSeconds *float64 `json:"outage_seconds"`
}

// PlanOf puts a decision on the wire.
func PlanOf(node string, diag state.Diagnosis, d model.Decision, e Estimate) Plan {
	return Plan{
		Node: node, Diagnosis: diag,
		Remedy: d.Remedy, WouldAct: d.WouldAct, Guards: d.Guards, Donors: d.Donors,
		Method: d.Method, RepairRows: d.RepairRows, Flashback: d.Flashback, Estimate: e, Warnings: d.Warnings,
	}
}
