package clustersecret

import (
	"slices"

	"resilver/watchdog/model"
)

// Peer is another node, as it was found just now.
type Peer struct {
	Node  string // empty: an address of the join list where nobody answers
	Votes bool
	There bool           // it has shown a certificate
	Uses  string         // the secret that has made it; empty: one that is not valid here
	Says  *model.Secrets // nil: it refuses this node, or is of an earlier release
}

// Has are the secrets that it is known to accept, the oldest first; nil where it is away, or uses
// one that is not valid here.
func (p Peer) Has() []string {
	switch {
	case p.Uses == "":
		return nil
	case p.Says == nil:
		return []string{p.Uses}
	}
	return p.Says.Valid
}

// Lacks says that it takes part in the cluster, and would be shut out by those who use this secret.
func (p Peer) Lacks(id string) bool { return p.Has() != nil && !slices.Contains(p.Has(), id) }

// Others are all nodes of the group but this one.
type Others []Peer

// Which are the names of those of which something holds.
func (o Others) Which(holds func(Peer) bool) (names []string) {
	for _, p := range o {
		if holds(p) {
			names = append(names, p.Node)
		}
	}
	return names
}

// most says that something holds of most voters, with this node, of which it holds or not.
func (o Others) most(self bool, holds func(Peer) bool) bool {
	yes := len(o.Which(func(p Peer) bool { return p.Votes && holds(p) }))
	if self {
		yes++
	}
	return 2*yes > 1+len(o.Which(func(p Peer) bool { return p.Votes }))
}

// MostHave says that most voters accept a secret, this node among them.
func (o Others) MostHave(id string) bool {
	return o.most(true, func(p Peer) bool { return slices.Contains(p.Has(), id) })
}

// ended is how many of the oldest valid secrets are ended by now. A node is believed only about
// those before the one that it has proven to have: who has just the old one cannot end the new one.
func (o Others) ended(valid []string) (n int) {
	for _, p := range o {
		for i, id := range valid[:max(0, slices.Index(valid, p.Uses))] {
			if p.Says != nil && slices.Contains(p.Says.Ended, id) {
				n = max(n, i+1)
			}
		}
	}
	return n
}

// oldest is the place of the secret that is the oldest for most voters. Those before it were never
// the group's, or are ended, and nobody has told. This node counts among these where its file has
// given up its oldest, and that shuts nobody out.
func (o Others) oldest(valid []string, givenUp bool) int {
	return max(0, slices.IndexFunc(valid, func(id string) bool {
		has := func(p Peer) bool { return p.Says != nil && p.Uses == id && p.Has()[0] == id }
		return slices.ContainsFunc(o, has) && o.most(givenUp && id != valid[0] && !o.lack(id), has)
	}))
}

func (o Others) lack(id string) bool {
	return slices.ContainsFunc(o, func(p Peer) bool { return p.Lacks(id) })
}

// toUse is the secret that an operator has chosen, or the only one that most voters let in; else
// the newest that shuts nobody out. Nobody begins with that while a node is away: it may be the
// primary, for a moment.
func (o Others) toUse(own model.Secrets) string {
	for _, id := range own.Valid[1:] {
		announces := func(p Peer) bool { return p.Uses == id && p.Says != nil && p.Says.Ends }
		insists := func(p Peer) bool { return p.Uses == id && p.Says == nil }
		if own.Uses == id && own.Ends || slices.ContainsFunc(o, announces) || o.most(false, insists) {
			return id
		}
	}
	all := !slices.ContainsFunc(o, func(p Peer) bool { return p.Has() == nil })
	for _, id := range slices.Backward(own.Valid[1:]) {
		if !o.lack(id) && (all || own.Uses == id || slices.ContainsFunc(o, func(p Peer) bool { return p.Uses == id })) {
			return id
		}
	}
	return own.Valid[0]
}
