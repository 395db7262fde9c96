package consensus

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// The log of a legacy release contains commands, which every member evaluates itself. This release only reads
// that format: its first act as the leader of such a log is the migration (see migration.go).
//
// A legacy command must produce the same result as it did in its release, however the current rules change.
// TestLegacyLogsReplayUnchanged checks that.

// The protocol versions that legacy logs and snapshots name. The first release, 0.1, names none.
const (
	protocolLegacy2    = 2 // release 0.2
	protocolLastLegacy = 5 // release 0.3
)

// Operations that exist only before the migration.
const (
	opAdopt      op = "adopt"
	opAmendRules op = "amend-rules" // switches to the rules of a newer legacy protocol version
)

// legacyEntry is a Raft log entry in the legacy format.
type legacyEntry struct {
	command
	// Migration is set only in the entry that migrates the cluster to the document.
	Migration *migration `json:"begin,omitempty"`
}

// snapshotVersion is the same in all releases.
const snapshotVersion = 1

// snapshotData is the format of a Raft snapshot in all releases.
type snapshotData struct {
	Version int `json:"version"`
	// ProtocolVersion and clusterState hold the state before the migration.
	ProtocolVersion int `json:"edition,omitempty"`
	clusterState
	// Document holds the state after the migration.
	Document *document `json:"document,omitempty"`
}

// snapshotContents returns what to store in a Raft snapshot. While the cluster uses the legacy log format, that is
// m.state. Afterwards it is m.doc, the key-value form of the state. Older releases cannot read that form. They see only
// a pause of healing (upgradePause), which keeps them from granting leases. The caller must hold m.mu.
func (m *stateMachine) snapshotContents() snapshotData {
	if m.doc.Index == 0 {
		return snapshotData{Version: snapshotVersion, ProtocolVersion: m.legacyProtocol, clusterState: *m.state}
	}
	return snapshotData{
		Version:      snapshotVersion,
		clusterState: clusterState{Pauses: []model.Pause{upgradePause}},
		Document:     &m.doc,
	}
}

// decodeSnapshot parses a snapshot of any release. It rejects an unknown snapshot version.
func decodeSnapshot(data []byte) (*snapshotData, error) {
	contents := &snapshotData{clusterState: *newClusterState()}
	if err := json.Unmarshal(data, contents); err != nil {
		return nil, fmt.Errorf("read lease snapshot: %w", err)
	}
	if contents.Version != snapshotVersion {
		return nil, fmt.Errorf("read lease snapshot: version %d, this build reads %d", contents.Version, snapshotVersion)
	}

	contents.inferFieldsFromMessages()
	return contents, nil
}

// inferFieldsFromMessages fills in two fields that snapshots of legacy releases lack, because those releases recorded
// the facts only in the text of messages. BreakerOpenedFor names the rebuild that opened the circuit breaker by taking
// too long. Record.Expired marks a rebuild whose lease expired.
func (s *clusterState) inferFieldsFromMessages() {
	for i, rec := range s.History { // the history includes the rebuild in progress
		rebuild := rebuildRef{Node: rec.Node, ID: rec.ID}
		if s.Breaker.Reason == rebuild.overdueReason() {
			s.BreakerOpenedFor = rebuild
		}
		if rec.Outcome == model.Cancelled && rec.Error == leaseExpiredMessage {
			s.History[i].Expired = true
		}
	}
}

// applyLegacyEntry applies a Raft log entry in the legacy format, in which an entry holds a command that every member
// evaluates. It returns the commandResult, or false if the cluster has already left that format and the command is
// ignored. One special entry migrates the cluster to the current format. For that entry, it returns whether the
// migration took effect. The caller must hold m.mu.
func (m *stateMachine) applyLegacyEntry(log *raft.Log) any {
	var entry legacyEntry
	if err := json.Unmarshal(log.Data, &entry); err != nil {
		return invalid("unreadable command")
	}

	if entry.Migration != nil {
		if entry.Migration.Term != log.Term {
			return false
		}
		m.loadDocument(document{Index: log.Index, Keys: entry.Migration.Keys})
		return true
	}
	if m.doc.Index != 0 {
		return false
	}

	return m.state.evaluateOnce(log.Index, entry.command, func() commandResult {
		m.state.Clock = max(m.state.Clock, entry.At) // in legacy releases, this clock never went back
		if m.legacyProtocol < protocolLegacy2 {
			return m.runFirstReleaseOperation(log.Index, entry.command)
		}
		return m.runLegacyOperation(log.Index, entry.command)
	})
}

// runLegacyOperation runs a command from a Raft log in the old format, with the result that it had in the releases
// built from commits 04993f3 and 9dedbcf. It handles the differences from the current rules, and leaves the rest to
// runOperation.
func (m *stateMachine) runLegacyOperation(index uint64, cmd command) commandResult {
	s := m.state
	switch {
	case cmd.Op == opAdopt:
		return s.adopt(index, cmd)
	case cmd.Op == opAmendRules:
		return m.amendRules(cmd)
	case m.lacksOperation(cmd.Op):
		return commandResult{Code: codeStale}

	case cmd.Op == opAcquire && cmd.Request != nil:
		// Clear the request fields that older members do not know, so that every member computes the same result.
		cmd.Request.Provisioning = cmd.Request.Provisioning && m.legacyProtocol >= protocolLastLegacy
		cmd.Request.Flashback = false
		cmd.Request.Repair = false
	case cmd.Op == opPause && cmd.Pause != nil:
		// In those releases a pause replaced the node's previous pause, and its end was taken from the sender's clock.
		s.Pauses = slices.DeleteFunc(s.Pauses, func(p model.Pause) bool { return p.Node == truncateText(cmd.Pause.Node) })
		cmd.TTL = 0
	case cmd.Op == opSetPrimary && cmd.Primary != nil:
		cmd.Primary.Former = nil
		if cmd.Primary.By != "" { // an operator's command succeeded regardless of the epoch
			cmd.Epoch = s.Primary.epochOrZero()
		}
	}
	result := s.runOperation(index, cmd)

	// Removing a node changes the gossip key. In those releases, the new key got its start time (KeyFrom) only with the
	// next opAmendRules.
	if i := slices.IndexFunc(s.Removed, func(r removal) bool { return r.Index == index }); i >= 0 {
		s.Removed[i].KeyFrom = 0
	}
	return result
}

// amendRules handles opAmendRules, which exists only in the legacy Raft log format. In that format every member
// evaluates each command, by the rules of one protocol version (m.legacyProtocol). amendRules raises that version to
// cmd.ProtocolVersion. If the command's version is at least protocolLastLegacy, the command also carries the removed
// nodes, the primary record and the settings. mergeRecords adopts those if they are newer, and activates any new gossip
// encryption key.
func (m *stateMachine) amendRules(cmd command) commandResult {
	if cmd.ProtocolVersion >= protocolLastLegacy {
		m.state.mergeRecords(coreRecords{Removed: cmd.Removed, Primary: cmd.Primary, Config: cmd.Config}, cmd.At)
	}
	m.legacyProtocol = max(m.legacyProtocol, cmd.ProtocolVersion)
	return commandResult{Code: codeOK}
}

// runFirstReleaseOperation runs a command from a Raft log in the old format, with the result that it had in the first
// release (commit 6f51567). It handles the differences from the later releases with that format, and leaves the rest to
// runLegacyOperation.
func (m *stateMachine) runFirstReleaseOperation(index uint64, cmd command) commandResult {
	s := m.state
	if cmd.Op == opExpire {
		return s.expireWithRecord(cmd, model.Record{Outcome: model.Failed, Error: "lost"})
	}

	chargesBefore := s.Charges
	wasHolder := s.senderHoldsLease(cmd)
	if cmd.Op == opRelease {
		// In that release, the end of a rebuild never closed the circuit breaker. Clearing BreakerOpenedFor for the
		// duration of the command prevents that.
		openedFor := s.BreakerOpenedFor
		s.BreakerOpenedFor = rebuildRef{}
		defer func() { s.BreakerOpenedFor = openedFor }()
	}

	result := m.runLegacyOperation(index, cmd)
	switch {
	case cmd.Op == opRelease && !wasHolder:
		s.Charges = chargesBefore // releasing an ended lease did not change the rate limits
	case cmd.Op == opAcquire && result.Code == codeOK && len(s.History) > 0:
		s.History[0].Started = s.Lease.Since // a resumed rebuild took the start time of its latest lease
	}
	return result
}

// adopt handles opAdopt, a command that only legacy logs contain. With it, a sidecar that has restarted during a
// rebuild reclaims its lease. The lease is renewed if the rebuild is in its critical phase (from stopping mysqld
// onwards). If the rebuild was still cloning, the lease is ended, and the result is codeStale.
func (s *clusterState) adopt(index uint64, cmd command) commandResult {
	if !s.senderHoldsLease(cmd) || s.Lease.ID != cmd.ID {
		return commandResult{Code: codeStale}
	}
	if s.Lease.Phase != model.PhaseCritical {
		s.endLease(s.Lease, model.Record{Outcome: model.Cancelled, Error: "the sidecar was restarted"})
		return commandResult{Code: codeStale}
	}
	return s.renew(index, cmd)
}

// lacksOperation reports whether the legacy protocol version in force does not have the operation. The caller must hold
// m.mu.
func (m *stateMachine) lacksOperation(operation op) bool {
	switch operation {
	case opUpdatePrimary, opBackups:
		return true
	case opSetPrimary, opConfigure:
		return m.legacyProtocol < protocolLastLegacy
	}
	return false
}

// mergeLegacyPause returns pause combined with the existing pause of the same node, if there is one: it gets the later
// end time and both reasons. The legacy log format allows only one pause per node, so the new one replaces the old one
// and must stand for both. That still happens under a leader of 0.6 that has not migrated.
func mergeLegacyPause(pause model.Pause, existing []model.Pause) model.Pause {
	for _, old := range existing {
		if old.Node != pause.Node {
			continue
		}
		pause.Until = slices.MinFunc([]model.Pause{pause, old}, longestFirst).Until

		isRepeat := old.By == pause.By && strings.HasPrefix(old.Reason+";", pause.Reason+";")
		if isRepeat {
			pause.Reason = old.Reason
		} else {
			pause.Reason += "; and by " + old.By + ": " + old.Reason
		}
	}
	return pause
}
