package lease

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"
)

// edition is the newest of the machine's rules that this build knows. All copies of
// the machine must judge alike, so a group goes by the first ones until every
// member knows the new:
//
//  2. A lease that expires says that the network was lost, not that a rebuild has
//     failed, and its holder may have the charge given back. A rebuild that was
//     critical for too long, and healed all the same or gave the lease back unused,
//     closes the breaker again. One that takes another lease began with its first.
//  3. Every member knows which nodes were removed, and the gossip key that came after.
//  4. Every member knows which server is the primary.
//  5. Every member knows what was configured for all nodes. An empty server that becomes a
//     replica is no attempt at healing.
//  6. Servers that accept writes beside the one that an operator names for the primary are
//     among those that were it before.
//  7. What runs out by time steps with the leader's clock. A pause replaces no other.
const edition = knowsSkew

const (
	knowsRemovals = 3
	knowsPrimary  = 4
	knowsConfig   = 5
	knowsBeside   = 6
	knowsSkew     = 7
)

// amended changes the rules by which the machine goes, never back, and begins to change
// the gossip key where that had to wait.
func (s *ledger) amended(_ uint64, c command) answer {
	if c.Edition >= knowsRemovals {
		s.Removed = merged(s.Removed, c.Removed) // copies may have been of an older release
		for i, r := range s.Removed {
			if r.KeyFrom == 0 {
				s.Removed[i].KeyFrom = c.At
			}
		}
	}
	if c.Edition >= knowsPrimary && c.Primary.place() > s.Primary.place() { // as above
		s.Primary = c.Primary
	}
	if c.Edition >= knowsConfig && c.Config.place() > s.Config.place() {
		s.Config = c.Config
	}
	s.Edition = max(s.Edition, c.Edition)
	return answer{Code: codeOK}
}

// amendRules is done by the leader: it has the group go by the newest rules that every
// member has said that it knows. For a new gossip key it is enough later that none says
// that it has gone back to an older release: one that is away asks for the key.
func (n *Node) amendRules(ctx context.Context, inst *instance) {
	now, waits := inst.machine.edition(), n.removed.keyWaits()
	if now >= n.opts.edition && !waits || len(inst.servers()) == 0 {
		return
	}
	rules, all := n.opts.edition, true
	for _, s := range inst.servers() {
		if s.ID == n.id {
			continue
		}
		if is := n.statusOf(ctx, s.ID); is != nil {
			rules = min(rules, is.Edition)
		} else {
			all = false
		}
	}
	switch {
	case all && rules > now:
		n.amend(ctx, inst, rules)
	case waits && now >= knowsRemovals && rules >= now:
		n.amend(ctx, inst, now)
	}
}

// amend states anew what copies of an older release have no place for.
func (n *Node) amend(ctx context.Context, inst *instance, rules int) {
	n.propose(ctx, inst, command{Op: opAmend, Edition: rules, Removed: n.removed.all(), Primary: n.primary.Load(), Config: n.config.Load()})
}

// await notes for whom the group waits before it goes by the newest rules.
func (n *Node) await(ctx context.Context, inst *instance) {
	var out []string
	for _, s := range inst.servers() {
		if inst.machine.edition() < n.opts.edition && s.ID != n.id && n.knows(ctx, s.ID) < n.opts.edition {
			out = append(out, nameOf(s.ID))
		}
	}
	slices.Sort(out)
	out = slices.Compact(out)
	n.awaited.Store(&out)
}

// awaits are the members for whom the group waits before it goes by these rules.
func (n *Node) awaits(rules int) []string {
	inst, done := n.instance()
	defer done()
	if who := n.awaited.Load(); inst != nil && who != nil && inst.machine.edition() < rules {
		return slices.Clone(*who)
	}
	return nil
}

// knows asks a member which rules it knows; 0 where it does not answer, or is of a
// release that had but one.
func (n *Node) knows(ctx context.Context, id raft.ServerID) int {
	s := n.statusOf(ctx, id)
	if s == nil {
		return 0
	}
	return s.Edition
}
