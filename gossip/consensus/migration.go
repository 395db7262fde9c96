package consensus

import (
	"fmt"

	"resilver/watchdog/model"
)

// Every log gets its document from a migration entry, which a leader commits before any command. In a new cluster it is
// the first entry, and holds an empty state. In the log of a legacy release it holds the state that the log has led to.
// The migration waits for no member, because legacy releases cannot connect to this one's Raft.

// upgradePause is all that a legacy release sees of the migration entry, or of a later snapshot. If that release is
// started on these files, it cannot know what the cluster has agreed on since, so it must not grant any lease.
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

// newMigrationEntry returns the Raft log entry that starts the document, before the leader evaluates cmd.
// The entry carries the leader's whole state as the initial key-value pairs. To a legacy
// release, the entry looks like a command that pauses healing. The caller must hold m.mu.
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

// migrationBlockers returns the leader's name if it keeps writing the legacy log format, and otherwise nil. A leader of
// 0.6 does that until every member has responded to it, which a member that is down prevents. Switchovers and failovers
// cannot be recorded meanwhile. Upgrading that leader ends the wait.
func (n *Node) migrationBlockers(view *model.ConsensusState) []string {
	// Without a quorum, the cluster may have migrated without this node's knowledge. Without an id, it is new.
	if n.migrated.Load() || !view.Quorum || view.IsLeader || view.ClusterID == "" {
		return nil
	}
	return []string{view.Leader}
}
