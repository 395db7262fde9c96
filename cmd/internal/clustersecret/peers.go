package clustersecret

import (
	"slices"

	"resilver/watchdog/model"
)

// Peer is another node, as it was found just now.
type Peer struct {
	Node      string // empty: an address of the join list where nobody answers
	Voter     bool
	Arbiter   bool
	Reachable bool           // it has shown a certificate
	Active    string         // the secret that has made it; empty: one that is not valid here
	Reported  *model.Secrets // nil: it refuses this node, or is of an earlier release
}

// ValidSecrets are the secrets that it is known to accept, the oldest first; nil where it is away, or uses
// one that is not valid here.
func (p Peer) ValidSecrets() []string {
	switch {
	case p.Active == "":
		return nil
	case p.Reported == nil:
		return []string{p.Active}
	}
	return p.Reported.Valid
}

// Lacks says that it takes part in the cluster, and would be shut out by those who use this secret.
func (p Peer) Lacks(id string) bool {
	return p.ValidSecrets() != nil && !slices.Contains(p.ValidSecrets(), id)
}

// Peers are all nodes of the group but this one.
type Peers []Peer

// NamesWhere are the names of those of which something holds.
func (o Peers) NamesWhere(holds func(Peer) bool) (names []string) {
	for _, p := range o {
		if holds(p) {
			names = append(names, p.Node)
		}
	}
	return names
}

// isMajority says that something holds of most voters, with this node, of which it holds or not.
func (o Peers) isMajority(self bool, holds func(Peer) bool) bool {
	yes := len(o.NamesWhere(func(p Peer) bool { return p.Voter && holds(p) }))
	if self {
		yes++
	}
	return 2*yes > 1+len(o.NamesWhere(func(p Peer) bool { return p.Voter }))
}

// QuorumAccepts says that most voters accept a secret, this node among them.
func (o Peers) QuorumAccepts(id string) bool {
	return o.isMajority(true, func(p Peer) bool { return slices.Contains(p.ValidSecrets(), id) })
}

// countRevoked is how many of the oldest valid secrets are ended by now. A node is believed only about
// those before the one that it has proven to have: who has just the old one cannot end the new one.
func (o Peers) countRevoked(valid []string) (n int) {
	for _, p := range o {
		for i, id := range valid[:max(0, slices.Index(valid, p.Active))] {
			if p.Reported != nil && slices.Contains(p.Reported.Revoked, id) {
				n = max(n, i+1)
			}
		}
	}
	return n
}

// majorityOldestIndex is the place of the secret that is the oldest for most voters. Those before it were never
// the group's, or are ended, and nobody has told. This node counts among these where its file has
// given up its oldest, and that shuts nobody out.
func (o Peers) majorityOldestIndex(valid []string, givenUp bool) int {
	return max(0, slices.IndexFunc(valid, func(id string) bool {
		has := func(p Peer) bool { return p.Reported != nil && p.Active == id && p.ValidSecrets()[0] == id }
		return slices.ContainsFunc(o, has) && o.isMajority(givenUp && id != valid[0] && !o.anyLacks(id), has)
	}))
}

func (o Peers) anyLacks(id string) bool {
	return slices.ContainsFunc(o, func(p Peer) bool { return p.Lacks(id) })
}

// chooseActive is the secret that an operator has chosen, or the only one that most voters let in; else
// the newest that shuts nobody out. Nobody begins with that while a node is away: it may be the
// primary, for a moment.
func (o Peers) chooseActive(own model.Secrets) string {
	for _, id := range own.Valid[1:] {
		announces := func(p Peer) bool { return p.Active == id && p.Reported != nil && p.Reported.Revoking }
		insists := func(p Peer) bool { return p.Active == id && p.Reported == nil }
		if own.Active == id && own.Revoking || slices.ContainsFunc(o, announces) || o.isMajority(false, insists) {
			return id
		}
	}
	all := !slices.ContainsFunc(o, func(p Peer) bool { return p.ValidSecrets() == nil })
	for _, id := range slices.Backward(own.Valid[1:]) {
		if !o.anyLacks(id) && (all || own.Active == id || slices.ContainsFunc(o, func(p Peer) bool { return p.Active == id })) {
			return id
		}
	}
	return own.Valid[0]
}
