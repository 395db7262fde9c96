package model

import "resilver/watchdog/state"

// ErrantTransactions describes the contents of the transactions that only the local node has. The zero value means
// that there are none, or that they were not inspected.
type ErrantTransactions struct {
	GTIDs string
	// Changes lists the tables whose rows they change, and their other statements. For harmless transactions it
	// lists everything they do.
	Changes []string
	// Harmless means that none changes rows or definitions. Examples are FLUSH and ANALYZE TABLE.
	Harmless bool
	// Unacknowledged means that they were waiting for managed semi-sync when their primary failed. They are then
	// archived whatever policy.errant says.
	Unacknowledged bool `json:",omitempty"`
	// BlockReason is why harmless transactions still block a rebuild: the server's GTIDs would be reused.
	BlockReason string
	// Hint says how to fix BlockReason.
	Hint string
	// Err is why the contents are unknown. The transactions are then assumed to change data.
	Err string
}

// Discardable reports whether there are errant transactions that a rebuild may discard with the old datadir: they are
// known to change no data, and their GTIDs would not be reused. Such transactions are left out of policy.Facts.Errant.
func (t ErrantTransactions) Discardable() bool {
	return t.GTIDs != "" && t.Harmless && t.BlockReason == "" && t.Err == ""
}

// Describe returns the GTIDs with a summary of their changes.
func (t ErrantTransactions) Describe() string {
	summary := AbbreviateList(t.Changes)
	if t.Harmless {
		summary = "no data changes (" + summary + ")"
	}
	if t.Unacknowledged {
		summary += " (never acknowledged to a client)"
	}
	return t.GTIDs + ": " + summary
}

// DataCondition returns the condition to report for a replica that has these errant transactions and keeps replicating.
// It returns nil if there are none, or if they are known to change no data. The condition triggers no automatic action,
// and the replica keeps serving reads.
func (t ErrantTransactions) DataCondition(primary string, since state.Stamp) *state.Condition {
	if t.GTIDs == "" || t.Harmless && t.Err == "" {
		return nil
	}
	detail := t.Describe()
	if t.Err != "" {
		detail = t.GTIDs + "; their contents are unknown: " + t.Err
	}
	return &state.Condition{ID: state.ErrantTransactions, Since: since, Node: primary, Quoted: detail, Unacknowledged: t.Unacknowledged}
}

// DatalessGTIDs are transactions that a server wrote as a replica and that change no data, such as FLUSH SLOW LOGS.
// They are errant, but no other node needs them.
type DatalessGTIDs struct {
	GTIDs string `json:"gtids,omitempty"`
	// Shared is set on MariaDB, where a GTID implies all earlier ones of the same server. It is the last of those
	// that the primary also has, and so what remains for this server once GTIDs is removed.
	Shared string `json:"shared,omitempty"`
}
