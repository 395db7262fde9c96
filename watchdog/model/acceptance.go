package model

import (
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// Acceptance is an operator's decision that a node is the source of truth.
type Acceptance struct {
	Node string `json:"node"`
	By   string `json:"by"`
	// At is by the Raft leader's clock. It names the decision; only records of release 0.6 are ordered by it.
	At state.Stamp `json:"at"`
	// Epoch is that of the primary record at the decision; 0 from release 0.6.
	Epoch uint64 `json:"epoch,omitempty" api:"-"`
	// Position is zero, and Divergences is empty, if an older release has recorded the decision.
	Position    AcceptedPosition `json:"position,omitzero"`
	Divergences []Divergence     `json:"divergences,omitempty"`
	// Unaffected has the data IDs of the nodes that were compared and are not in Divergences. It is nil from release 0.6.
	Unaffected map[string]string `json:"unaffected,omitzero" api:"-"`
}

// AcceptedPosition is the state of the accepted server at the decision. Its times are by that node's clock.
type AcceptedPosition struct {
	At         state.Stamp `json:"at"`
	ServerUUID string      `json:"server"`
	RunID      state.RunID `json:"run,omitempty" api:"-"`
	StartedAt  state.Stamp `json:"started"`
	Executed   string      `json:"executed"`
	// ServerID and Replicated are needed on MariaDB to tell whether another node's GTIDs are older history or have
	// diverged. An arbiter does not know them.
	ServerID   uint32 `json:"server_id,omitempty"`
	Replicated string `json:"replicated,omitempty"`
}

// Divergence is what an [Acceptance] discards on one node.
type Divergence struct {
	Node string `json:"node"`
	// GTIDs may be abbreviated. It is empty if the accepted node has reused them.
	GTIDs        string `json:"gtids,omitempty"`
	Transactions int64  `json:"transactions,omitempty"`
	// UnknownReason is why the node could not be compared. Its own sidecar then does that.
	UnknownReason string `json:"unknown,omitempty"`
	// DataID identifies the data that was compared; empty from an older release.
	DataID string `json:"data,omitempty" api:"-"`
	// RunID identifies the mysqld that was compared; empty from release 0.6.
	RunID state.RunID `json:"run,omitempty" api:"-"`
	// OwnGTIDs is all that had been written on the node itself.
	OwnGTIDs string `json:"own,omitempty" api:"-"`
	// AllGTIDs is GTIDs in full.
	AllGTIDs string `json:"all,omitempty" api:"-"`
	// Earlier are previous decisions, oldest first, that the node may not have applied yet.
	Earlier []EarlierAcceptance `json:"earlier,omitempty" api:"-"`

	// These are known only to the sidecar that has compared the node.
	ReportsLoss bool `json:"-"` // it has detected the divergence itself, so every release rebuilds it
}

// EarlierAcceptance is what remains of an [Acceptance] that another has replaced.
type EarlierAcceptance struct {
	At       state.Stamp      `json:"at"`
	Position AcceptedPosition `json:"position"`
}

// HistoryStatus is what a node knows about its own GTID history and the primary's.
type HistoryStatus struct {
	DataID string `json:"data"`
	// Applied is the time of the last [Acceptance] that Discarded reflects.
	Applied      state.Stamp  `json:"applied"`
	Discarded    bool         `json:"discarded,omitempty"`
	LastWritable LastWritable `json:"last_writable,omitzero"`
	// CompareError is why the node has not applied the last [Acceptance] yet.
	CompareError string `json:"compare_error,omitempty"`
}

// LastWritable is the state of the primary when a node last knew it to be writable.
type LastWritable struct {
	ServerUUID string      `json:"server"`
	At         state.Stamp `json:"at"` // by the primary's clock
	Executed   string      `json:"executed,omitempty"`
	// Epoch is that of the primary record as the primary knew it then; 0 from release 0.6.
	Epoch uint64 `json:"epoch,omitempty"`
}

func (a *Acceptance) String() string {
	return fmt.Sprintf("%s declared %s the source of truth at %s", a.By, a.Node, a.At)
}

// AppliesTo reports whether the server that an operator declared the source of truth is the primary in record. The node
// and the server UUID must match, and the declaration must not predate that server's promotion. It is false for a nil
// receiver.
func (a *Acceptance) AppliesTo(record *state.PrimaryRecord) bool {
	return a != nil && a.Node == record.Node && a.Position.ServerUUID == record.ServerUUID && record.SincePromotion(a.Epoch, a.At)
}

// StillRuns reports whether server is the same mysqld process that the operator declared the source of truth. If so, it
// has not restarted, and cannot have lost any transaction since. a may be nil.
func (a *Acceptance) StillRuns(server *state.Observation) bool {
	return a != nil && a.Position.StillRuns(server)
}

// StillRuns reports whether server is the same mysqld process whose position p records.
func (p AcceptedPosition) StillRuns(server *state.Observation) bool {
	return p.ServerUUID == server.ServerUUID && server.Run().Same(state.Run{RunID: p.RunID, ServerStart: p.StartedAt})
}

// DivergenceOf returns which of the node's transactions are to be discarded. They are discarded because an operator has
// declared another node the source of truth, which the receiver records. The result is nil if the node is not listed,
// or if the receiver is nil.
func (a *Acceptance) DivergenceOf(node string) *Divergence {
	if a == nil {
		return nil
	}
	for i := range a.Divergences {
		if a.Divergences[i].Node == node {
			return &a.Divergences[i]
		}
	}
	return nil
}

// Compared reports whether a node was successfully compared with the node that an operator declared the source of
// truth. Only then does d say exactly which of its transactions are discarded. d.DataID must be set too, to identify
// the data that was compared. d may be nil.
func (d *Divergence) Compared() bool { return d != nil && d.UnknownReason == "" && d.DataID != "" }

// RestartedSince reports whether a listed node's mysqld is another process than at the decision.
func (a *Acceptance) RestartedSince(listed *Divergence, server *state.Observation) bool {
	if listed.RunID != "" && server.RunID != "" {
		return listed.RunID != server.RunID
	}
	return server.StartedAt.After(a.At.Time)
}

// Covers reports whether d, a list of a node's discarded transactions, still applies to that node. It no longer does
// once a rebuild has replaced the node's data. dataID identifies the node's current data, and d.DataID the data for
// which d was made. If either is empty, Covers returns true.
func (d *Divergence) Covers(dataID string) bool {
	return d.DataID == "" || dataID == "" || d.DataID == dataID
}

// ConditionOf returns what it means for a node that an operator has declared another node the source of truth. The
// result is [state.DiscardedHistory] if some of the node's transactions are to be discarded. It is [state.HistoryLost]
// if that is unknown, because the two nodes could not be compared yet. Otherwise, and for a nil receiver, it is "".
// status is the node's own report, or nil if it runs an older release. serverStart is when its mysqld started.
func (a *Acceptance) ConditionOf(node string, status *HistoryStatus, serverStart time.Time) state.ID {
	if a == nil {
		return ""
	}

	listed := a.DivergenceOf(node)
	switch {
	case status != nil && status.Discarded:
		return state.DiscardedHistory
	case listed == nil:
		return ""
	case status == nil && serverStart.After(a.At.Time): // it may have been rebuilt
		return ""
	case status != nil && (status.Applied.Equal(a.At.Time) || !listed.Covers(status.DataID)):
		return ""
	case listed.UnknownReason == "":
		return state.DiscardedHistory
	case status != nil:
		return state.HistoryLost
	}
	return ""
}
