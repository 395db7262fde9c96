package admin

import (
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Plan is what the node's sidecar would do now, and why.
type Plan struct {
	Node      string            `json:"node"`
	Diagnosis state.Diagnosis   `json:"diagnosis"`
	Remedy    state.Remedy      `json:"rung" api:"always"`
	WouldAct  bool              `json:"would_act"`
	Guards    []model.Guard     `json:"guards" api:"always"`
	Donors    []model.Candidate `json:"donors" api:"always"`
	Method    string            `json:"method" api:"always"`
	// RepairRows means that row repair is tried first, which may make a clone unnecessary.
	RepairRows bool `json:"repairs"`
	// Flashback means that the errant transactions are archived and rolled back instead of cloning.
	Flashback bool     `json:"rewinds"`
	Estimate  Estimate `json:"estimate"`
	Warnings  []string `json:"warnings" api:"always"`
}

// Estimate is the expected cost of a rebuild; nil fields are unknown. The clone time is based on the cluster's last
// successful rebuild or drill, and the downtime on its last successful rebuild.
type Estimate struct {
	Bytes         *int64   `json:"bytes"`
	CopySeconds   *float64 `json:"copy_seconds"`
	OutageSeconds *float64 `json:"outage_seconds"`
}

// NewPlan returns the response for `resilver plan`: what is wrong with node, the recovery action that was decided on,
// and the results of its safety checks.
func NewPlan(node string, diagnosis state.Diagnosis, decision model.Decision, estimate Estimate) Plan {
	return Plan{
		Node:       node,
		Diagnosis:  diagnosis,
		Remedy:     decision.Remedy,
		WouldAct:   decision.WouldAct,
		Guards:     decision.Guards,
		Donors:     decision.Donors,
		Method:     decision.Method,
		RepairRows: decision.RepairRows,
		Flashback:  decision.Flashback,
		Estimate:   estimate,
		Warnings:   decision.Warnings,
	}
}

// EstimateRebuild predicts the clone time and the downtime of a rebuild from the history, which is ordered newest
// first. The clone rate comes from the latest successful rebuild or drill (test rebuild). The downtime comes from the
// latest successful rebuild that kept the old data while it cloned. wipeFirst means that the data is deleted before the
// clone, so the clone time counts as downtime too.
func EstimateRebuild(history []model.Record, bytes int64, wipeFirst bool) Estimate {
	var estimate Estimate
	if bytes > 0 {
		estimate.Bytes = &bytes
	}

	for _, record := range history {
		if record.Outcome == model.Healed && !record.HasStep(state.StepWipe) && estimate.OutageSeconds == nil {
			estimate.OutageSeconds = record.OutageSeconds
		}
		succeeded := record.Outcome == model.Healed || record.Outcome == model.Passed
		if succeeded && estimate.CopySeconds == nil && estimate.Bytes != nil {
			estimate.CopySeconds = estimateCloneSeconds(record, *estimate.Bytes)
		}
	}

	switch {
	case wipeFirst && estimate.CopySeconds != nil && estimate.OutageSeconds != nil:
		estimate.OutageSeconds = new(*estimate.CopySeconds + *estimate.OutageSeconds)
	case wipeFirst:
		estimate.OutageSeconds = estimate.CopySeconds
	}
	return estimate
}

// estimateCloneSeconds returns how long it takes to clone the given number of bytes at the rate of an earlier rebuild.
// It returns nil if that rebuild's record shows no rate.
func estimateCloneSeconds(earlier model.Record, bytes int64) *float64 {
	for _, step := range earlier.Steps {
		if step.Name == state.StepStage && step.Seconds > 0 && earlier.Bytes > 0 {
			seconds := float64(bytes) / (float64(earlier.Bytes) / step.Seconds)
			return &seconds
		}
	}
	return nil
}
