package model

import (
	"fmt"
	"strings"
)

// MethodRepair is the method of a rebuild that copied nothing.
const MethodRepair = "repair"

// RepairSummary is what was done to the rows of a replica in place of a copy.
type RepairSummary struct {
	Tables              []string `json:"tables"`          // that were compared in full
	From                string   `json:"from" tell:"all"` // the primary's node
	SkippedTransactions int      `json:"passed"`          // transactions that an older release did not apply
	Removed             int      `json:"removed"`         // rows,
	Added               int      `json:"added"`           // those of the primary
	File                string   `json:"file" tell:"all"` // has both; empty where no row was changed
	// Unlogged are the transactions that are in this node's binary logs no more.
	Unlogged string `json:"unlogged" tell:"all"`
	// Replicas replicated from this node by then, so that its binary logs were left.
	Replicas       []string `json:"followers,omitempty" tell:"all"`
	FallbackReason string   `json:"gave_up" tell:"history"` // why a copy was made all the same
}

func (r *RepairSummary) String() string {
	var parts []string
	if r.Removed+r.Added+r.SkippedTransactions > 0 {
		parts = append(parts, fmt.Sprintf("%s removed and %d written to match %s, in %s", FormatRowCount(r.Removed), r.Added, r.From, AbbreviateList(r.Tables)))
	}
	if r.SkippedTransactions > 0 { // by an older release
		parts = append(parts, fmt.Sprintf("transactions skipped: %d", r.SkippedTransactions))
	}
	if r.File != "" {
		parts = append(parts, "the rows are saved in "+r.File)
	}
	if r.Unlogged != "" {
		parts = append(parts, "no longer in the repaired node's binary logs: "+r.Unlogged)
	}
	if len(r.Replicas) > 0 {
		who := AbbreviateList(r.Replicas)
		parts = append(parts, fmt.Sprintf("binary logs kept because the node now has replicas (%[1]s); the logs lack the skipped or repaired changes, so those replicas may too; run `resilver rebuild` on %[1]s", who))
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

// FormatRowCount is a number of rows in words.
func FormatRowCount(n int) string {
	if n == 1 {
		return "1 row"
	}
	return fmt.Sprintf("%d rows", n)
}
