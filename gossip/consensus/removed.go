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
	// keptGossipKeys is how many of the last removals are kept for their keys: the one before
	// is in use until all have changed.
	keptGossipKeys = 8
)

// removal is a node that is no member any more. With it the gossip key changes, which
// that node knows.
type removal struct {
	model.Removal
	// Index is the number of its command, by which removals are told apart and ordered:
	// leaders' clocks differ.
	Index uint64 `json:"index"`
	Key   string `json:"key"` // of gossip, in the form of a key file
	// KeyFrom is when the group began to change to Key, in milliseconds since 1970; before
	// the change-over 0 at first.
	KeyFrom int64 `json:"key_from"`
}

// mergeRemovals are both lists, the oldest first. One that a later removal of the same name
// stands for goes, once the key that came with it cannot be in use any more.
func mergeRemovals(a, b []removal) []removal {
	out := slices.Concat(a, b)
	slices.SortStableFunc(out, func(a, b removal) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(b.KeyFrom, a.KeyFrom))
	})
	out = slices.CompactFunc(out, func(a, b removal) bool { return a.Index == b.Index })
	out = latestRemovals(out, keptGossipKeys)
	return out[max(0, len(out)-maxRemoved):]
}

// latestRemovals are of each node its last removal, and the last few of all.
func latestRemovals(known []removal, few int) []removal {
	var out []removal
	for i, r := range known {
		if i >= len(known)-few || !slices.ContainsFunc(known[i+1:], func(later removal) bool { return later.Node == r.Node }) {
			out = append(out, r)
		}
	}
	return out
}

// remove takes a node's name off the group; the leader takes its raft server off.
func (s *clusterState) remove(serial uint64, c command) commandResult {
	if len(c.Removed) != 1 {
		return invalid("no node to remove")
	}
	r := c.Removed[0]
	for _, l := range s.grants() {
		if r.Node != "" && (l.Holder == r.Node || l.Donor == r.Node) {
			return refused("lease", fmt.Sprintf("rebuild %s of %s (donor: %s) is in progress", l.ID, l.Holder, cmp.Or(l.Donor, "none")))
		}
	}
	s.recordRemoval(serial, c)
	return commandResult{Code: codeOK}
}

// recordRemoval notes the removal.
func (s *clusterState) recordRemoval(serial uint64, c command) {
	r := c.Removed[0]
	// By the leader's clock as it is now: s.Clock may be ahead, and certificates would not count until then.
	r.Node, r.By, r.Address, r.At = truncateText(r.Node), truncateText(r.By), truncateText(r.Address), state.StampOf(time.UnixMilli(c.At))
	r.Index, r.KeyFrom = serial, c.At
	s.Removed = mergeRemovals(s.Removed, []removal{r})
}

// removalList is what this node knows of removed nodes. It is kept beside the log: a
// removed node must find no door open while this one starts.
type removalList struct {
	path string

	mu    sync.Mutex
	known []removal
	saved bool
}

func readRemovals(dir string) (*removalList, error) {
	r := &removalList{path: filepath.Join(dir, removedFile), saved: true}
	if _, err := statedir.Load(r.path, &r.known); err != nil {
		return nil, fmt.Errorf("read the list of removed nodes: %w; delete that file to fetch the list from the other nodes", err)
	}
	return r, nil
}

// merge takes in what the log, or another member, knows.
func (r *removalList) merge(more []removal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if all := mergeRemovals(r.known, more); !slices.Equal(all, r.known) {
		r.known, r.saved = all, false
	}
}

func (r *removalList) all() []removal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.known)
}

// save writes what is new.
func (r *removalList) save() error {
	r.mu.Lock()
	known, saved := r.known, r.saved
	r.mu.Unlock()
	if saved {
		return nil
	}
	if err := statedir.Store(r.path, known); err != nil {
		return fmt.Errorf("save the list of removed nodes: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.saved = slices.Equal(known, r.known)
	return nil
}

// CheckRevoked says why a node's certificate, issued at that time, is good for nothing here;
// nil where it was not removed since.
func (n *Node) CheckRevoked(node string, issued time.Time) error {
	for _, r := range latestRemovals(n.removed.all(), 0) {
		if r.Node == node && issued.Before(r.At.Truncate(time.Second)) {
			return fmt.Errorf("%s %w at %s by %s, and its certificate was issued before that (%s by the issuer's clock): run `resilver setup --cluster %s --add %s=ADDRESS` to issue a new one (for an arbiter, --add --arbiter)",
				node, model.ErrRemoved, r.At, r.By, state.StampOf(issued), n.opts.Cluster, node)
		}
	}
	return nil
}

// IsMember says that the group has a node of this name, or that gossip knows one, which
// is about to join.
func (n *Node) IsMember(node string) bool {
	if slices.ContainsFunc(n.opts.Members(), func(m Member) bool { return m.Alive && m.Name == node }) {
		return true
	}
	inst, done := n.instance()
	defer done()
	return inst != nil && inst.hasMember(node)
}

// hasMember says that the group has a server of this name.
func (i *raftInstance) hasMember(node string) bool {
	return slices.ContainsFunc(i.servers(), func(s raft.Server) bool { return nameOf(s.ID) == node })
}

// Removals are all removals that this node knows of, the oldest first.
func (n *Node) Removals() []model.Removal {
	var out []model.Removal
	for _, r := range latestRemovals(n.removed.all(), 0) {
		out = append(out, r.Removal)
	}
	return out
}

// RemovedNodes are the removed nodes that have not joined again since, the oldest first. While
// raft is down, as on a full disk, that is as it was before.
func (n *Node) RemovedNodes() []model.Removal {
	known := latestRemovals(n.removed.all(), 0)
	if len(known) == 0 {
		return nil
	}
	inst, done := n.instance()
	defer done()
	if before := n.lastRemovedNodes.Load(); inst == nil && before != nil {
		return slices.Clone(*before)
	}
	var out []model.Removal
	for _, r := range known {
		if r.Node != "" && (inst == nil || !inst.hasMember(r.Node)) {
			out = append(out, r.Removal)
		}
	}
	if inst != nil {
		n.lastRemovedNodes.Store(&out)
	}
	return slices.Clone(out)
}

// PeerAddress is where the group reaches a member, host:port; empty for others.
func (n *Node) PeerAddress(node string) string {
	inst, done := n.instance()
	defer done()
	if inst != nil {
		for _, s := range inst.servers() {
			if _, hostPort := splitAddress(s.Address); nameOf(s.ID) == node {
				return hostPort
			}
		}
	}
	return ""
}

// KeyChange is a gossip key that the group changes to.
type KeyChange struct {
	Key  string // in the form of a key file
	From time.Time
}

// GossipKeys are the keys that came after those of the key file, the oldest first.
func (n *Node) GossipKeys() []KeyChange {
	var out []KeyChange
	for _, r := range n.removed.all() {
		if r.Key != "" && r.KeyFrom != 0 {
			out = append(out, KeyChange{r.Key, time.UnixMilli(r.KeyFrom)})
		}
	}
	return out
}

// Remove takes a node out of the group, and everything that was certified for it. Key
// is the gossip key from then on. A removal without a node changes the key alone.
func (n *Node) Remove(ctx context.Context, r model.Removal, key string) error {
	return n.submitAndWait(ctx, "remove "+r.Node, command{Op: opRemove, Removed: []removal{{Removal: r, Key: key}}})
}

// removeServers takes all incarnations of a node off the configuration; the leader does it.
func (i *raftInstance) removeServers(ctx context.Context, node string) error {
	for _, s := range i.servers() {
		if nameOf(s.ID) != node {
			continue
		}
		err := i.changeMembership(ctx, func(prev uint64, d time.Duration) raft.IndexFuture { return i.raft.RemoveServer(s.ID, prev, d) })
		if err != nil {
			return fmt.Errorf("%w: %s is still in raft's configuration: %w", errUnknownOutcome, node, err)
		}
	}
	return nil
}
