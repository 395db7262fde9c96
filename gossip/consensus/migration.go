package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Once every member supports the document, the leader migrates the cluster from the legacy log format to it. From then
// on, the members reject sidecars of legacy releases.

// upgradePause is all that a legacy release sees of the migration entry, or of a later snapshot. That release cannot
// know what the cluster has agreed on since, so it must not grant any lease.
var upgradePause = model.Pause{
	By:     "resilver",
	Reason: "the cluster uses a Raft log format that this release cannot read: upgrade resilver, and do not resume",
}

// migration is the first version of the document. It contains all keys, because the members' states may have differed
// until then. It takes effect only if it was appended to the log in the same term in which it was built.
type migration struct {
	Term uint64    `json:"term"`
	Keys keyValues `json:"keys"`
}

// newMigrationEntry returns the log entry that switches the cluster from the legacy log format to the key-value
// document. The entry carries the leader's whole state as the first document. A legacy release sees only a pause of
// healing in that entry. The caller must hold m.mu.
func (m *stateMachine) newMigrationEntry(cmd command) (legacyEntry, error) {
	s := newClusterState()
	if err := convertViaJSON(m.state, s); err != nil {
		return legacyEntry{}, fmt.Errorf("upgrade the Raft log format: %w", err)
	}
	for i := range s.RecentResults {
		s.RecentResults[i].Serial = uint64(i) // each result needs a distinct key in the document
	}
	s.mergeRecords(cmd.knownRecords, cmd.At)

	// If a leader's clock was once ahead, the state has times in the future. No node should have to wait for those.
	s.Attempts = s.Retimed(func(at int64) int64 { return min(at, cmd.At) })
	s.shiftFutureHistory(min(0, cmd.At-s.Clock), cmd.At)
	s.Clock = cmd.At

	keys, err := s.encode()
	pause := command{
		Version:   cmd.Version,
		RequestID: cmd.RequestID,
		Op:        opPause,
		At:        cmd.At,
		Node:      cmd.Node,
		Pause:     &upgradePause,
	}
	return legacyEntry{command: pause, Migration: &migration{Term: cmd.term, Keys: keys}}, err
}

// upgradeProtocol migrates the cluster from the legacy log format to the key-value document, if all members have just
// reported in replies that they support it. It does nothing once the cluster has migrated.
//
// Until the migration is possible, it proposes opAmendRules as a leader of the last legacy release would, unless a
// member reports an even older release. The first such command switches to the rules of that release, and requires
// that all members have replied. Later ones activate a pending gossip key, or add a newer primary record or newer
// settings to the log.
func (n *Node) upgradeProtocol(ctx context.Context, inst *raftInstance, replies map[raft.ServerID]memberReply) {
	if inst.machine.hasDocument() {
		return
	}

	oldest := n.opts.protocolVersion
	allReported := true
	for _, reply := range replies {
		if reply.status == nil {
			allReported = false
		} else {
			oldest = min(oldest, reply.status.ProtocolVersion)
		}
	}

	logged := inst.machine.records()
	known := n.cachedRecords()
	logIsBehind := logged.Primary.epochOrZero() < known.Primary.epochOrZero() ||
		logged.Config.epochOrZero() < known.Config.epochOrZero()
	recoverySerial, _ := inst.machine.recoveryBlock()
	usesOlderRules := inst.machine.lacksOperation(opSetPrimary)

	// Just after a quorum recovery, the other survivors are not members yet, so their versions are unknown.
	if oldest >= protocolDocument && allReported && recoverySerial == 0 {
		if n.propose(ctx, inst, command{Op: opMigrate}) {
			n.log.Info("upgraded the Raft log format; sidecars of older releases can no longer join")
		}
		return
	}
	if oldest < protocolLastLegacy {
		return
	}

	needsAmendment := allReported
	if !usesOlderRules {
		needsAmendment = logIsBehind || n.removed.hasPendingKey()
	}
	if needsAmendment {
		n.propose(ctx, inst, command{
			Op:              opAmendRules,
			ProtocolVersion: protocolLastLegacy,
			Removed:         known.Removed,
			Primary:         known.Primary,
			Config:          known.Config,
		})
	}
}

// hasPendingKey reports whether a removal has brought a new gossip key that is not active yet.
func (l *removalList) hasPendingKey() bool {
	return slices.ContainsFunc(l.all(), func(r removal) bool { return r.Key != "" && r.KeyFrom == 0 })
}

// rejectionReportPeriod is how long a legacy sidecar is reported as downgraded after it was last rejected.
const rejectionReportPeriod = 30 * time.Second

// outdatedMembers tracks the members that run legacy releases, as far as this node knows.
type outdatedMembers struct {
	mu sync.Mutex
	// awaited lists the members that delay the migration, including those that do not respond.
	awaited []string
	// rejectedAt holds when each legacy sidecar was last rejected, after the migration.
	rejectedAt map[string]time.Time
}

// setAwaited records which members keep the cluster from leaving the legacy log format: those that run a legacy release
// or gave no status. replies must come from a survey of all members.
func (o *outdatedMembers) setAwaited(replies map[raft.ServerID]memberReply) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.awaited = nil
	for id, reply := range replies {
		if reply.status == nil || reply.status.ProtocolVersion < protocolDocument {
			o.awaited = append(o.awaited, nameOf(id))
		}
	}
}

// names returns the sorted names of the members that need an upgrade. Before the migration from the legacy log format,
// it returns only awaited: the members that delay the migration. Afterwards it returns only rejected: the members that
// were recently rejected for running a legacy release.
func (o *outdatedMembers) names(migrated bool) (awaited, rejected []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !migrated {
		return slices.Compact(slices.Sorted(slices.Values(o.awaited))), nil
	}

	for node, at := range o.rejectedAt {
		if time.Since(at) < rejectionReportPeriod {
			rejected = append(rejected, node)
		}
	}
	slices.Sort(rejected)
	return nil, rejected
}

// checkPeerRelease returns an error if the node runs a legacy release although the cluster has migrated from the legacy
// log format. Such a sidecar would treat new log entries as invalid commands, so its state would stop advancing, and
// yet it could be elected leader. The rejection is logged, and remembered for status reports.
func (n *Node) checkPeerRelease(node string, isLegacy bool) error {
	n.outdated.mu.Lock()
	defer n.outdated.mu.Unlock()
	if !isLegacy || !n.migrated.Load() {
		delete(n.outdated.rejectedAt, node)
		return nil
	}

	if time.Since(n.outdated.rejectedAt[node]) >= rejectionReportPeriod {
		n.log.Warn("rejected a sidecar that runs an older release; upgrade it", "member", node)
	}
	n.outdated.rejectedAt[node] = time.Now()
	return errors.New(state.OutdatedSidecarMessage(node))
}

// checkOperationAvailable returns an error if the operation cannot be used until some members are upgraded.
func (n *Node) checkOperationAvailable(operation op) error {
	inst, done := n.instance()
	defer done()

	awaited, _ := n.outdated.names(n.migrated.Load())
	if inst == nil || len(awaited) == 0 || !inst.machine.lacksOperation(operation) {
		return nil
	}
	return fmt.Errorf("not available yet: %s", state.UpgradePendingMessage(awaited))
}
