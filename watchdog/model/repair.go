package model

import (
	"fmt"
	"strings"
)

// RepairSummary describes a row repair on a replica.
type RepairSummary struct {
	Tables              []string `json:"tables"`            // the tables that were compared in full
	From                string   `json:"from" api:"public"` // the primary's node name
	SkippedTransactions int      `json:"passed"`            // only older releases skip transactions
	Removed             int      `json:"removed"`           // rows deleted
	Added               int      `json:"added"`             // rows written from the primary
	File                string   `json:"file" api:"public"` // stores both sets of rows; empty if none changed
	// Unlogged holds the transactions that are no longer in the node's binary logs.
	Unlogged string `json:"unlogged" api:"public"`
	// Replicas lists the servers that replicated from the node by then, for which its binary logs were kept.
	Replicas []string `json:"followers,omitempty" api:"public"`
	// FallbackReason is why a clone was made after all.
	FallbackReason string `json:"gave_up" api:"history"`
}

func (r *RepairSummary) String() string {
	var parts []string
	if r.Removed+r.Added+r.SkippedTransactions > 0 {
		parts = append(parts, fmt.Sprintf("%s removed and %d written to match %s, in %s",
			FormatRowCount(r.Removed), r.Added, r.From, AbbreviateList(r.Tables)))
	}

	if r.SkippedTransactions > 0 {
		parts = append(parts, fmt.Sprintf("transactions skipped: %d", r.SkippedTransactions))
	}

	if r.File != "" {
		parts = append(parts, "the rows are saved in "+r.File)
	}

	if r.Unlogged != "" {
		parts = append(parts, "no longer in the repaired node's binary logs: "+r.Unlogged)
	}

	if len(r.Replicas) > 0 {
		replicas := AbbreviateList(r.Replicas)
		parts = append(parts, fmt.Sprintf("binary logs kept because the node now has replicas (%[1]s); the logs lack the skipped or repaired changes, so those replicas may too; run `resilver rebuild` on %[1]s", replicas))
	}

	if r.FallbackReason != "" {
		parts = append(parts, "then fell back to a full rebuild: "+r.FallbackReason)
	}

	switch {
	case len(parts) == 1 && r.FallbackReason != "":
		return "nothing; fell back to a full rebuild: " + r.FallbackReason
	case len(parts) == 0:
		return "nothing"
	}

	return strings.Join(parts, "; ")
}
