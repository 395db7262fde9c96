package gossip

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// memberlist ignores a member's new address until it has declared the old address dead, which keeps a second process
// from taking a running node's name. It does not tell the ignored node, and learns the address only by chance later.
// So each report lists the members that its sender sees, and a node announces itself to those that do not list it.

const (
	// announceInterval is how often this node announces itself to a member that does not see it.
	announceInterval = time.Second
	// maxSeenAge is the age at which a report no longer tells whom its sender sees.
	maxSeenAge = 15 * time.Second
	// maxSeenMembers keeps the list from displacing the report in a packet.
	maxSeenMembers = 32
	seenEntrySize  = 4
)

// seenMembers holds a checksum of the name and gossip address of each member that a node considers alive. It is empty
// in the reports of release 0.6, and in a cluster of more than maxSeenMembers.
type seenMembers []byte

func seenEntry(m Member) []byte {
	return binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(m.Name+"@"+m.GossipAddress)))
}

func seenMembersOf(members []Member) seenMembers {
	var seen seenMembers
	for _, m := range members {
		if m.Alive {
			seen = append(seen, seenEntry(m)...)
		}
	}
	if len(seen) > maxSeenMembers*seenEntrySize {
		return nil
	}
	return seen
}

// lacks reports whether the list is known, and does not have m at its current address.
func (s seenMembers) lacks(m Member) bool {
	want := seenEntry(m)
	for entry := range slices.Chunk([]byte(s), seenEntrySize) {
		if slices.Equal(entry, want) {
			return false
		}
	}
	return len(s) > 0
}

// Acceptance says whether the other members see this node at its current address.
type Acceptance struct {
	// Complete means that all live members do. It is false while no other member is known, or one has not reported.
	Complete bool
	// Unaware are the live members that report that they do not, sorted by name.
	Unaware []Member
}

// Acceptance returns whether the other members have accepted this node since it started. Once that is complete, it
// stays so: this node's address cannot change, and another member's restart says nothing about this node.
func (g *Gossip) Acceptance() Acceptance {
	if g.accepted.Load() {
		return Acceptance{Complete: true}
	}
	return g.currentAcceptance()
}

// currentAcceptance judges by the members' latest reports, and records a complete result.
func (g *Gossip) currentAcceptance() Acceptance {
	members, removals := g.Members(), g.opts.Removed()
	i := slices.IndexFunc(members, func(m Member) bool { return m.Name == g.opts.Name })
	if i < 0 { // gossip has not started
		return Acceptance{}
	}
	self := members[i]

	others := slices.DeleteFunc(members, func(m Member) bool {
		return m.Name == self.Name || !m.Alive || isRemoved(removals, m.Name)
	})
	if len(others) == 0 {
		return Acceptance{Complete: len(g.opts.Join) < 2}
	}

	result := Acceptance{Complete: true}
	for _, m := range others {
		seen, isRecent := g.reports.seenBy(m.Name, time.Now())
		switch {
		case !isRecent:
			result.Complete = false
		case seen.lacks(self):
			result.Complete = false
			result.Unaware = append(result.Unaware, m)
		}
	}
	if result.Complete {
		g.accepted.Store(true)
	}
	return result
}

// announceLoop exchanges state with each member that does not see this node, until ctx is cancelled. It is separate
// from rejoinLoop, whose rounds last as long as a dial to a dead seed. For the same reason it waits for no exchange.
func (g *Gossip) announceLoop(ctx context.Context, list *memberlist.Memberlist) {
	var exchanges sync.WaitGroup
	defer exchanges.Wait()
	var running sync.Map // by gossip address

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(announceInterval):
		}

		for _, member := range g.currentAcceptance().Unaware {
			if _, isRunning := running.LoadOrStore(member.GossipAddress, true); isRunning {
				continue
			}
			exchanges.Go(func() {
				defer running.Delete(member.GossipAddress)
				if _, err := list.Join([]string{member.GossipAddress}); err != nil && ctx.Err() == nil {
					g.log.Debug("cannot announce this node to a member", "name", member.Name, "err", err)
				}
			})
		}
	}
}
