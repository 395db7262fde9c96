package model

import (
	"cmp"

	"resilver/watchdog/state"
)

// HistoryLoss means that the primary lacks transactions that a primary once had. The local node may still have
// them.
type HistoryLoss struct {
	Primary     string      `json:"primary"` // node name
	Description string      `json:"what"`
	GTIDs       string      `json:"gtids"` // the first lost GTIDs; empty if the primary is reusing them
	Since       state.Stamp `json:"since"`
	// Resolution describes the operator's decision that another node is the source of truth. It is empty until
	// then.
	Resolution string `json:"settled"`
	// OwnGTIDs is what had been written on the node itself at that decision; nil if unknown.
	OwnGTIDs *string `json:"own,omitempty"`
}

// DataCondition returns the condition to report for a node when the primary has lost transactions that this node may
// still have. The condition is HistoryLost at first. The node is then not rebuilt, because it may have the only copy.
// Once an operator has declared another node the source of truth (l.Resolution is set), it is DiscardedHistory.
// currentPrimary is empty if unknown.
func (l *HistoryLoss) DataCondition(currentPrimary string) *state.Condition {
	detail := l.Description
	if l.GTIDs != "" {
		detail += ", and lacks " + l.GTIDs
	}
	if l.Resolution != "" {
		return &state.Condition{ID: state.DiscardedHistory, Since: l.Since, Quoted: detail + "; " + l.Resolution}
	}
	return &state.Condition{ID: state.HistoryLost, Since: l.Since, Node: cmp.Or(currentPrimary, l.Primary), Quoted: detail}
}

// TransactionOrigin is a GTID with its original commit time. Two transactions with the same GTID and different
// times belong to different histories.
type TransactionOrigin struct {
	GTID string `json:"gtid"`
	At   int64  `json:"at"` // microseconds, by the clock of the originating server
	// Digest identifies the transaction's content. It is set only if At is too coarse to rule out
	// a reset of the binary logs; older releases never set it.
	Digest string `json:"digest,omitempty"`
}
