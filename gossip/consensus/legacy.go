package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This is the door for earlier releases. Their log has commands, which every copy judges by
// itself, and so has that of a group with one of them among its members. When the last member can
// keep a document the group changes over to that, and keeps them out from then on.
//
// Such commands must come to what they came to then, whatever becomes of today's rules:
// TestLegacyLogsReplayUnchanged holds that.

// Editions, as a sidecar tells its own; 6f51567 tells none.
const (
	protocolLegacy2     = 2 // 04993f3
	protocolLastLegacy  = 5 // 9dedbcf
	protocolDocument    = 8 // the first with a document
	protocolRepairLease = 9 // the first with the repair lease
)

// Operations that end with the change-over.
const (
	opAdopt      op = "adopt"
	opAmendRules op = "amend-rules"
	opMigrate    op = "change-over" // in no log
)

// upgradePause is what an earlier release finds in the place of the change-over, and of a later
// snapshot. It does not know what is agreed on since, and so must grant nothing.
var upgradePause = model.Pause{By: "resilver", Reason: "the cluster uses a Raft log format that this release cannot read: upgrade resilver, and do not resume"}

// legacyEntry is a command as the log has it. With Begin it is the change-over.
type legacyEntry struct {
	command
	Begin *migration `json:"begin,omitempty"`
}

// migration is the first document. Copies may have differed until then, so it has all keys. It
// counts if it came into the log in the term in which it was made.
type migration struct {
	Term uint64    `json:"term"`
	Keys keyValues `json:"keys"`
}

// snapshotData is a snapshot, of any release.
type snapshotData struct {
	Version         int `json:"version"`
	ProtocolVersion int `json:"edition,omitempty"`
	clusterState
	Document *document `json:"document,omitempty"`
}

const snapshotVersion = 1

func (m *stateMachine) snapshotContents() snapshotData {
	if m.doc.Index == 0 {
		return snapshotData{Version: snapshotVersion, ProtocolVersion: m.legacyProtocol, clusterState: *m.state}
	}
	return snapshotData{Version: snapshotVersion, clusterState: clusterState{Pauses: []model.Pause{upgradePause}}, Document: &m.doc}
}

// decodeSnapshot refuses a snapshot that it does not understand.
func decodeSnapshot(b []byte) (*snapshotData, error) {
	i := &snapshotData{clusterState: *newClusterState()}
	if err := json.Unmarshal(b, i); err != nil {
		return nil, fmt.Errorf("read lease snapshot: %w", err)
	}
	if i.Version != snapshotVersion {
		return nil, fmt.Errorf("read lease snapshot: version %d, this build reads %d", i.Version, snapshotVersion)
	}
	i.inferFieldsFromMessages()
	return i, nil
}

// inferFieldsFromMessages finds what earlier releases have kept in their sentences alone.
func (s *clusterState) inferFieldsFromMessages() {
	for i, r := range s.History { // which has the rebuild under way, too
		if w := (rebuildRef{r.Node, r.ID}); s.Breaker.Reason == w.overdueReason() {
			s.BreakerOpenedFor = w
		}
		s.History[i].Expired = r.Expired || r.Outcome == model.Cancelled && r.Error == leaseExpiredMessage
	}
}

// applyLegacyEntry is Apply for what is no write. After the change-over a command counts no more.
func (m *stateMachine) applyLegacyEntry(l *raft.Log) any {
	var e legacyEntry
	switch err := json.Unmarshal(l.Data, &e); {
	case err != nil:
		return invalid("unreadable command")
	case e.Begin != nil && e.Begin.Term == l.Term:
		m.loadDocument(document{Index: l.Index, Keys: e.Begin.Keys})
		return true
	case e.Begin != nil || m.doc.Index != 0:
		return false
	}
	return m.state.evaluateOnce(l.Index, e.command, func() commandResult {
		m.state.Clock = max(m.state.Clock, e.At) // the largest time stayed, also a wrong one
		if m.legacyProtocol < protocolLegacy2 {
			return m.runFirstReleaseOperation(l.Index, e.command)
		}
		return m.runLegacyOperation(l.Index, e.command)
	})
}

// runLegacyOperation is where 04993f3 and 9dedbcf differ from today.
func (m *stateMachine) runLegacyOperation(index uint64, c command) commandResult {
	s := m.state
	switch {
	case c.Op == opAdopt:
		return s.adopt(index, c)
	case c.Op == opAmendRules:
		if c.ProtocolVersion >= protocolLastLegacy {
			s.mergeRecords(coreRecords{c.Removed, c.Primary, c.Config}, c.At)
		}
		m.legacyProtocol = max(m.legacyProtocol, c.ProtocolVersion)
		return commandResult{Code: codeOK}
	case m.lacksOperationLocked(c.Op):
		return commandResult{Code: codeStale}
	case c.Op == opAcquire && c.Request != nil:
		c.Request.Provisioning = c.Request.Provisioning && m.legacyProtocol >= protocolLastLegacy
		// Every member evaluates these commands, and older ones do not know these fields.
		c.Request.Flashback = false
		c.Request.Repair = false
	case c.Op == opPause && c.Pause != nil: // it replaced the node's last, and ended by its asker's clock
		s.Pauses = slices.DeleteFunc(s.Pauses, func(p model.Pause) bool { return p.Node == truncateText(c.Pause.Node) })
		c.TTL = 0
	case c.Op == opSetPrimary && c.Primary != nil: // an operator's word always counted
		if c.Primary.Former = nil; c.Primary.By != "" {
			c.Epoch = s.Primary.epochOrZero()
		}
	}
	a := s.runOperation(index, c)
	if i := slices.IndexFunc(s.Removed, func(r removal) bool { return r.Index == index }); i >= 0 {
		s.Removed[i].KeyFrom = 0 // until opAmendRules
	}
	return a
}

// runFirstReleaseOperation is where 6f51567 differs from those.
func (m *stateMachine) runFirstReleaseOperation(index uint64, c command) commandResult {
	s := m.state
	if c.Op == opExpire {
		return s.expireWithRecord(c, model.Record{Outcome: model.Failed, Error: "lost"})
	}
	charges, openFor, held := s.Charges, s.BreakerOpenedFor, s.senderHoldsLease(c)
	if c.Op == opRelease {
		s.BreakerOpenedFor = rebuildRef{} // no end of a rebuild closed the breaker
		defer func() { s.BreakerOpenedFor = openFor }()
	}
	a := m.runLegacyOperation(index, c)
	switch {
	case c.Op == opRelease && !held: // a late one gave nothing back
		s.Charges = charges
	case c.Op == opAcquire && a.Code == codeOK && len(s.History) > 0: // a rebuild began with its last lease
		s.History[0].Started = s.Lease.Since
	}
	return a
}

// adopt is asked by a sidecar that starts and finds a rebuild in its journal: it takes up a
// critical lease, and releases one that was still copying.
func (s *clusterState) adopt(index uint64, c command) commandResult {
	if !s.senderHoldsLease(c) || s.Lease.ID != c.ID {
		return commandResult{Code: codeStale}
	}
	if s.Lease.Phase != model.PhaseCritical {
		s.endLease(s.Lease, model.Record{Outcome: model.Cancelled, Error: "the sidecar was restarted"})
		return commandResult{Code: codeStale}
	}
	return s.renew(index, c)
}

// lacksOperationLocked says that the group goes by rules that have no such operation.
func (m *stateMachine) lacksOperationLocked(o op) bool {
	return m.doc.Index == 0 && (o == opUpdatePrimary || m.legacyProtocol < protocolLastLegacy && (o == opSetPrimary || o == opConfigure))
}

// lacksOperation is lacks for who does not hold the machine's lock.
func (m *stateMachine) lacksOperation(o op) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lacksOperationLocked(o)
}

// newLegacyEntry is what the leader writes for a command before the change-over.
func (m *stateMachine) newLegacyEntry(c command) (legacyEntry, error) {
	if c.Op != opMigrate {
		return legacyEntry{command: c}, nil
	}
	s := newClusterState()
	if err := convertViaJSON(m.state, s); err != nil {
		return legacyEntry{}, fmt.Errorf("upgrade the Raft log format: %w", err)
	}
	for i := range s.RecentResults {
		s.RecentResults[i].Serial = uint64(i)
	}
	s.mergeRecords(c.knownRecords, c.At)
	// Nobody is to wait for a clock that was once ahead.
	s.Attempts = s.Retimed(func(at int64) int64 { return min(at, c.At) })
	s.shiftFutureHistory(min(0, c.At-s.Clock), c.At)
	s.Clock = c.At
	keys, err := s.encode()
	return legacyEntry{command{V: c.V, RequestID: c.RequestID, Op: opPause, At: c.At, Node: c.Node, Pause: &upgradePause}, &migration{c.term, keys}}, err
}

// mergeLegacyPause is a pause that also stands for the one that it replaces before the change-over.
func mergeLegacyPause(p model.Pause, others []model.Pause) model.Pause {
	for _, old := range others {
		if old.Node != p.Node {
			continue
		}
		p.Until = slices.MinFunc([]model.Pause{p, old}, longestFirst).Until
		if old.By == p.By && strings.HasPrefix(old.Reason+";", p.Reason+";") {
			p.Reason = old.Reason
		} else {
			p.Reason += "; and by " + old.By + ": " + old.Reason
		}
	}
	return p
}

// upgradeProtocol is done by the leader, by what all members have just said. Where one cannot, it does
// what a leader of 9dedbcf would: the group goes by its rules once all know them, and a new gossip
// key is used unless one says that it does not.
func (n *Node) upgradeProtocol(ctx context.Context, inst *raftInstance, all map[raft.ServerID]memberReply) {
	if inst.machine.hasDocument() {
		return
	}
	least, silent := n.opts.protocolVersion, false
	for _, is := range all {
		if silent = silent || is.status == nil; is.status != nil {
			least = min(least, is.status.ProtocolVersion)
		}
	}
	own, known := inst.machine.records(), n.cachedRecords()
	founded, _ := inst.machine.recoveryBlock() // the other survivors are no members yet
	behind := own.Primary.epochOrZero() < known.Primary.epochOrZero() || own.Config.epochOrZero() < known.Config.epochOrZero()
	switch first := inst.machine.lacksOperation(opSetPrimary); {
	case least >= protocolDocument && !silent && founded == 0:
		if n.propose(ctx, inst, command{Op: opMigrate}) {
			n.log.Info("upgraded the Raft log format; sidecars of older releases can no longer join")
		}
	case least >= protocolLastLegacy && (first && !silent || !first && (behind || n.removed.hasPendingKey())):
		n.propose(ctx, inst, command{Op: opAmendRules, ProtocolVersion: protocolLastLegacy, Removed: known.Removed, Primary: known.Primary, Config: known.Config})
	}
}

// hasPendingKey says that a new gossip key is not used yet.
func (r *removalList) hasPendingKey() bool {
	return slices.ContainsFunc(r.all(), func(r removal) bool { return r.Key != "" && r.KeyFrom == 0 })
}

// rejectionReportPeriod is how long a sidecar is named after it was last turned away.
const rejectionReportPeriod = 30 * time.Second

// outdatedMembers are the members of earlier releases, as far as this node knows.
type outdatedMembers struct {
	mu         sync.Mutex
	awaited    []string             // before the change-over; those that do not answer, too
	rejectedAt map[string]time.Time // after it
}

// setAwaited notes who keeps the group from changing over.
func (l *outdatedMembers) setAwaited(all map[raft.ServerID]memberReply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.awaited = nil
	for id, is := range all {
		if is.status == nil || is.status.ProtocolVersion < protocolDocument {
			l.awaited = append(l.awaited, nameOf(id))
		}
	}
}

// names are those that the group waits for, or those that it keeps out, sorted.
func (l *outdatedMembers) names(changedOver bool) (awaited, keptOut []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !changedOver {
		return slices.Compact(slices.Sorted(slices.Values(l.awaited))), nil
	}
	for node, at := range l.rejectedAt {
		if time.Since(at) < rejectionReportPeriod {
			keptOut = append(keptOut, node)
		}
	}
	slices.Sort(keptOut)
	return nil, keptOut
}

// checkPeerRelease refuses a sidecar of an earlier release once the group has changed over. It would take
// writes for invalid commands, stand still, and might be elected.
func (n *Node) checkPeerRelease(node string, earlier bool) error {
	n.outdated.mu.Lock()
	defer n.outdated.mu.Unlock()
	if !earlier || !n.migrated.Load() {
		delete(n.outdated.rejectedAt, node)
		return nil
	}
	if time.Since(n.outdated.rejectedAt[node]) >= rejectionReportPeriod {
		n.log.Warn("rejected a sidecar that runs an older release; upgrade it", "member", node)
	}
	n.outdated.rejectedAt[node] = time.Now()
	return errors.New(state.OutdatedSidecarMessage(node))
}

// checkOperationAvailable says why an operator's command has to wait for members of earlier releases.
func (n *Node) checkOperationAvailable(o op) error {
	inst, done := n.instance()
	defer done()
	awaited, _ := n.outdated.names(n.migrated.Load())
	if inst == nil || len(awaited) == 0 || !inst.machine.lacksOperation(o) {
		return nil
	}
	return fmt.Errorf("not available yet: %s", state.UpgradePendingMessage(awaited))
}
