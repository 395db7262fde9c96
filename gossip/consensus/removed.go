package consensus

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

const (
	removedFile = "removed.json"
	maxRemoved  = 256
	// keptGossipKeys is how many of the most recent removals are always kept, for their gossip keys. An older key
	// remains in use until all nodes have changed to the new one.
	keptGossipKeys = 8
)

// removal records that a node was removed from the cluster. It also changes the gossip key, which that node knows.
type removal struct {
	model.Removal
	// Index is the serial of the removal's command. It identifies and orders removals, which their times cannot,
	// because the clocks of leaders differ.
	Index uint64 `json:"index"`
	// Key is the new gossip key, in the format of a key file.
	Key string `json:"key"`
	// KeyFrom is when the cluster began to change to Key, in Unix milliseconds. In a legacy log, it may be 0 until
	// the migration.
	KeyFrom int64 `json:"key_from"`
}

// mergeRemovals combines two lists of node removals into one, oldest first, of at most maxRemoved entries. If a node
// was removed more than once, its earlier removals are dropped, unless they are among the last keptGossipKeys entries.
// Each removal introduces a new gossip encryption key, and the keys of those entries may still be in use.
func mergeRemovals(a, b []removal) []removal {
	merged := slices.Concat(a, b)

	// KeyFrom is when a removal's new gossip key was activated, or 0. Of two copies of the same removal, keep the one
	// with the later KeyFrom, so that an activated key stays active.
	slices.SortStableFunc(merged, func(a, b removal) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(b.KeyFrom, a.KeyFrom))
	})
	merged = slices.CompactFunc(merged, func(a, b removal) bool { return a.Index == b.Index })

	merged = latestRemovals(merged, keptGossipKeys)
	return merged[max(0, len(merged)-maxRemoved):]
}

// latestRemovals filters a list that is ordered oldest first. It keeps the last removal of each node, and the last
// keepRecent removals in any case.
func latestRemovals(removals []removal, keepRecent int) []removal {
	var kept []removal
	for i, removed := range removals {
		isRecent := i >= len(removals)-keepRecent
		sameNode := func(later removal) bool { return later.Node == removed.Node }
		if isRecent || !slices.ContainsFunc(removals[i+1:], sameNode) {
			kept = append(kept, removed)
		}
	}
	return kept
}

// Remove removes a node from the cluster, and revokes the certificates issued to it so far. It also makes the cluster
// switch to newGossipKey. If removed.Node is empty, only the gossip key changes.
func (n *Node) Remove(ctx context.Context, removed model.Removal, newGossipKey string) error {
	cmd := command{Op: opRemove, Removed: []removal{{Removal: removed, Key: newGossipKey}}}
	return n.submitAndWait(ctx, "remove "+removed.Node, cmd)
}

// remove records the removal of a node, unless it is the holder or the donor of a lease. The leader then removes it
// from the Raft configuration with removeServers.
func (s *clusterState) remove(serial uint64, cmd command) commandResult {
	if len(cmd.Removed) != 1 {
		return invalid("no node to remove")
	}

	node := cmd.Removed[0].Node
	for _, lease := range s.grants() {
		if node != "" && (lease.Holder == node || lease.Donor == node) {
			donor := cmp.Or(lease.Donor, "none")
			return refused("lease", fmt.Sprintf("rebuild %s of %s (donor: %s) is in progress", lease.ID, lease.Holder, donor))
		}
	}

	s.recordRemoval(serial, cmd)
	return commandResult{Code: codeOK}
}

// recordRemoval adds the node in cmd.Removed to the list of removed nodes. A removal may come with a new gossip
// encryption key. Setting KeyFrom starts the change to that key.
func (s *clusterState) recordRemoval(serial uint64, cmd command) {
	removed := cmd.Removed[0]
	removed.Node = truncateText(removed.Node)
	removed.By = truncateText(removed.By)
	removed.Address = truncateText(removed.Address)
	removed.Index = serial

	// The node's certificates from before removed.At are revoked. Use the leader's current time, because s.Clock may
	// be in the future, which would revoke new certificates too.
	removed.At = state.StampOf(time.UnixMilli(cmd.At))
	removed.KeyFrom = cmd.At

	s.Removed = mergeRemovals(s.Removed, []removal{removed})
}

// removeServers removes a node from the Raft configuration, under every Raft id that it has there. Only the leader can
// do that.
func (inst *raftInstance) removeServers(ctx context.Context, node string) error {
	for _, server := range inst.servers() {
		if nameOf(server.ID) != node {
			continue
		}
		err := inst.changeMembership(ctx, func(prevIndex uint64, timeout time.Duration) raft.IndexFuture {
			return inst.raft.RemoveServer(server.ID, prevIndex, timeout)
		})
		if err != nil {
			return fmt.Errorf("%w: %s is still in raft's configuration: %w", errUnknownOutcome, node, err)
		}
	}
	return nil
}

// removalList holds the removals that this node knows of. It is saved in a file of its own, so that removed nodes are
// rejected even while this node is starting and has not applied its log.
type removalList struct {
	path string

	mu    sync.Mutex
	known []removal // oldest first
	saved bool      // the file is up to date
}

// readRemovals loads the list of removed nodes from dir. A missing file means an empty list.
func readRemovals(dir string) (*removalList, error) {
	list := &removalList{path: filepath.Join(dir, removedFile), saved: true}
	if _, err := statedir.Load(list.path, &list.known); err != nil {
		return nil, fmt.Errorf("read the list of removed nodes: %w; delete that file to fetch the list from the other nodes", err)
	}
	return list, nil
}

// merge adds removals from the log or from another member.
func (l *removalList) merge(removals []removal) {
	l.mu.Lock()
	defer l.mu.Unlock()

	merged := mergeRemovals(l.known, removals)
	if !slices.Equal(merged, l.known) {
		l.known = merged
		l.saved = false
	}
}

// all returns a copy of the list, oldest first.
func (l *removalList) all() []removal {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.known)
}

// save writes the list to its file, if it has changed.
func (l *removalList) save() error {
	l.mu.Lock()
	removals := l.known
	upToDate := l.saved
	l.mu.Unlock()
	if upToDate {
		return nil
	}

	if err := statedir.Store(l.path, removals); err != nil {
		return fmt.Errorf("save the list of removed nodes: %w", err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.saved = slices.Equal(removals, l.known) // the list may have changed during the write
	return nil
}

// CheckRevoked returns an error that wraps [model.ErrRemoved] if the node was removed after its certificate was issued.
func (n *Node) CheckRevoked(node string, issued time.Time) error {
	for _, removed := range latestRemovals(n.removed.all(), 0) {
		if removed.Node == node && issued.Before(removed.At.Truncate(time.Second)) {
			return fmt.Errorf("%s %w at %s by %s, and its certificate was issued before that (%s by the issuer's clock): run `resilver setup --cluster %s --add %s=ADDRESS` to issue a new one (for an arbiter, --add --arbiter)",
				node, model.ErrRemoved, removed.At, removed.By, state.StampOf(issued), n.opts.Cluster, node)
		}
	}
	return nil
}

// Removals returns the last removal of every node that was ever removed, oldest first.
func (n *Node) Removals() []model.Removal {
	var removals []model.Removal
	for _, removed := range latestRemovals(n.removed.all(), 0) {
		removals = append(removals, removed.Removal)
	}
	return removals
}

// RemovedNodes returns the removed nodes that have not rejoined since, oldest first. While Raft is down, as on a full
// disk, it repeats its previous result.
func (n *Node) RemovedNodes() []model.Removal {
	removals := latestRemovals(n.removed.all(), 0)
	if len(removals) == 0 {
		return nil
	}

	inst, done := n.instance()
	defer done()
	previous := n.lastRemovedNodes.Load()
	if inst == nil && previous != nil {
		return slices.Clone(*previous)
	}

	var stillRemoved []model.Removal
	for _, removed := range removals {
		if removed.Node != "" && (inst == nil || !inst.hasMember(removed.Node)) {
			stillRemoved = append(stillRemoved, removed.Removal)
		}
	}
	if inst != nil {
		n.lastRemovedNodes.Store(&stillRemoved)
	}
	return slices.Clone(stillRemoved)
}

// KeyChange is a change of the cluster's gossip key.
type KeyChange struct {
	Key  string    // the new key, in the format of a key file
	From time.Time // when the change began
}

// GossipKeys returns the gossip encryption keys that the cluster has agreed on to replace those in the key file, oldest
// first. Removing a node changes the key, so the keys are stored in the list of removals. A key is left out until the
// leader has set the time from which it applies (KeyFrom).
func (n *Node) GossipKeys() []KeyChange {
	var changes []KeyChange
	for _, removed := range n.removed.all() {
		if removed.Key != "" && removed.KeyFrom != 0 {
			changes = append(changes, KeyChange{Key: removed.Key, From: time.UnixMilli(removed.KeyFrom)})
		}
	}
	return changes
}

// LatestGossipKey returns the newest gossip key that Raft has recorded, or "" if the configured key still applies.
func (n *Node) LatestGossipKey() string {
	changes := n.GossipKeys()
	if len(changes) == 0 {
		return ""
	}
	return changes[len(changes)-1].Key
}
