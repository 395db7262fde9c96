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

// newMigrationEntry returns the Raft log entry that switches the cluster from the legacy log format (commands) to the
// current one (changes of key-value pairs). The entry carries the leader's whole state as the initial pairs. To an
// older release, the entry looks like a command that pauses healing. The caller must hold m.mu.
func (m *stateMachine) newMigrationEntry(cmd command) (legacyEntry, error) {
	s := newClusterState()
	if err := convertViaJSON(m.state, s); err != nil {
		return legacyEntry{}, fmt.Errorf("upgrade the Raft log format: %w", err)
	}
	for i := range s.RecentResults {
		s.RecentResults[i].Serial = uint64(i) // s.encode derives each result's key from Serial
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

// upgradeProtocol moves the cluster to a newer Raft log format or protocol version, as far as the members' replies to a
// status request allow. If all members support the current log format, it migrates the cluster to that format. It does
// nothing once the cluster has migrated.
//
// While the cluster cannot migrate, it proposes opAmendRules instead, provided that every member that replied supports
// protocolLastLegacy, the last protocol version with the legacy format. A leader of that version would do the same. The
// first opAmendRules switches all members to that version, and requires that all have replied. Later ones activate a
// new gossip key, or add a newer primary record or newer settings to the log.
func (n *Node) upgradeProtocol(ctx context.Context, inst *raftInstance, replies map[raft.ServerID]memberReply) {
	if inst.machine.hasMigrated() {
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

	// If the cluster was just re-formed after a loss of quorum (recoverySerial is not 0), the other surviving nodes are
	// not members yet, so their versions are unknown.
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

// hasPendingKey reports whether a new gossip key is waiting to be activated. Such a key is recorded with the removal of
// a node, and has no start time (KeyFrom) yet.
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

// recordMigrationBlockers stores in o.awaited the members that keep the cluster from leaving the legacy log format:
// those that run a legacy release or gave no status. The replies must come from a status request to all members.
func (o *outdatedMembers) recordMigrationBlockers(replies map[raft.ServerID]memberReply) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.awaited = nil
	for id, reply := range replies {
		if reply.status == nil || reply.status.ProtocolVersion < protocolDocument {
			o.awaited = append(o.awaited, nameOf(id))
		}
	}
}

// names returns the sorted names of the members that need an upgrade. The parameter migrated says whether the cluster
// has left the legacy Raft log format. If it has not, the result awaited lists the members that keep it from doing so.
// If it has, the result rejected lists the members that were recently rejected for running a legacy release.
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

// checkOperationAvailable returns an error if the cluster does not support this kind of Raft command yet, because some
// members still run an older release. The error names the members that must be upgraded.
func (n *Node) checkOperationAvailable(operation op) error {
	inst, done := n.instance()
	defer done()

	awaited, _ := n.outdated.names(n.migrated.Load())
	if inst == nil || len(awaited) == 0 || !inst.machine.lacksOperation(operation) {
		return nil
	}
	return fmt.Errorf("not available yet: %s", state.UpgradePendingMessage(awaited))
}
