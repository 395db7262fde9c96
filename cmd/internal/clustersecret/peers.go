package clustersecret

import (
	"slices"

	"resilver/watchdog/model"
)

// Peer is what a fresh connection to another node has revealed about its secrets.
type Peer struct {
	Node      string // empty for an address in the join list at which no node responds
	Voter     bool
	Arbiter   bool
	Reachable bool // the node has presented a certificate
	// Active is the ID of the secret whose CA has signed that certificate. It is empty if this node does not accept
	// that secret.
	Active string
	// Reported is the node's own status. It is nil if the node refuses this one.
	Reported *model.Secrets
}

// ValidSecrets returns the IDs of the secrets that the peer is known to accept, oldest first. It returns nil if the
// peer is unreachable, or uses a secret that this node does not accept.
func (p Peer) ValidSecrets() []string {
	switch {
	case p.Active == "":
		return nil
	case p.Reported == nil:
		return []string{p.Active}
	}
	return p.Reported.Valid
}

// Lacks reports whether the peer takes part in the cluster, but is not known to accept the secret with this ID. It
// would lose contact with the nodes that switch to that secret.
func (p Peer) Lacks(id string) bool {
	return p.ValidSecrets() != nil && !slices.Contains(p.ValidSecrets(), id)
}

// Peers are all nodes of the cluster except this one.
type Peers []Peer

// NamesWhere returns the names of the peers that satisfy matches.
func (peers Peers) NamesWhere(matches func(Peer) bool) (names []string) {
	for _, p := range peers {
		if matches(p) {
			names = append(names, p.Node)
		}
	}
	return names
}

// isMajority reports whether more than half of the Raft voters satisfy matches. This node counts as one more voter,
// which matches if selfMatches is true.
func (peers Peers) isMajority(selfMatches bool, matches func(Peer) bool) bool {
	voters := 1
	matching := 0
	if selfMatches {
		matching++
	}

	for _, p := range peers {
		if !p.Voter {
			continue
		}
		voters++
		if matches(p) {
			matching++
		}
	}
	return 2*matching > voters
}

// QuorumAccepts reports whether a majority of the voters accept the secret with this ID. It assumes that this node does.
func (peers Peers) QuorumAccepts(id string) bool {
	return peers.isMajority(true, func(p Peer) bool { return slices.Contains(p.ValidSecrets(), id) })
}

// countRevoked returns how many of this node's valid secrets, counted from the oldest, the peers have revoked.
//
// A peer's certificate proves that it has a particular secret. Its revocations count only for secrets older than that
// one, so someone who has only the old secret cannot revoke the new one.
func (peers Peers) countRevoked(validIDs []string) int {
	count := 0
	for _, p := range peers {
		if p.Reported == nil {
			continue
		}

		olderThanActive := validIDs[:max(0, slices.Index(validIDs, p.Active))]
		for i, id := range olderThanActive {
			if slices.Contains(p.Reported.Revoked, id) {
				count = max(count, i+1)
			}
		}
	}
	return count
}

// majorityOldestIndex returns the index in validIDs of the secret that the majority of the voters has settled on, or 0
// if there is none. A voter has settled on a secret if it uses that secret and accepts no older one. validIDs lists
// this node's secrets, oldest first. The secrets before the returned index are obsolete: they were never the cluster's,
// or this node has missed their revocation.
//
// fileLacksOldest means that validIDs[0] has been removed from this node's secret file. This node then counts towards
// the majority for any newer secret that no peer lacks.
func (peers Peers) majorityOldestIndex(validIDs []string, fileLacksOldest bool) int {
	for i, id := range validIDs {
		usesAsOldest := func(p Peer) bool { return p.Reported != nil && p.Active == id && p.ValidSecrets()[0] == id }
		selfAgrees := fileLacksOldest && id != validIDs[0] && !peers.anyLacks(id)
		if slices.ContainsFunc(peers, usesAsOldest) && peers.isMajority(selfAgrees, usesAsOldest) {
			return i
		}
	}
	return 0
}

// anyLacks reports whether some peer in the cluster is not known to accept the secret with this ID. Such a peer would
// lose contact with the nodes that switch to that secret.
func (peers Peers) anyLacks(id string) bool {
	return slices.ContainsFunc(peers, func(p Peer) bool { return p.Lacks(id) })
}

// chooseActive returns the ID of the secret from which this node should derive its certificate. In order of priority:
//  1. A newer secret whose predecessors an operator is revoking, or one that a majority of the voters use while they
//     refuse this node's requests. In both cases this node must switch to stay in the cluster.
//  2. The newest secret that no peer lacks. While a peer is unreachable, that secret is chosen only if a node uses it
//     already. The unreachable peer may be the primary, and may be back in a moment.
//  3. The oldest valid secret.
func (peers Peers) chooseActive(own model.Secrets) string {
	newerIDs := own.Valid[1:]

	for _, id := range newerIDs {
		revokesOlder := func(p Peer) bool { return p.Active == id && p.Reported != nil && p.Reported.Revoking }
		usesAndRefusesUs := func(p Peer) bool { return p.Active == id && p.Reported == nil }
		chosenByOperator := (own.Active == id && own.Revoking) || slices.ContainsFunc(peers, revokesOlder)
		if chosenByOperator || peers.isMajority(false, usesAndRefusesUs) {
			return id
		}
	}

	allPeersKnown := !slices.ContainsFunc(peers, func(p Peer) bool { return p.ValidSecrets() == nil })
	for _, id := range slices.Backward(newerIDs) {
		alreadyInUse := own.Active == id || slices.ContainsFunc(peers, func(p Peer) bool { return p.Active == id })
		if !peers.anyLacks(id) && (allPeersKnown || alreadyInUse) {
			return id
		}
	}

	return own.Valid[0]
}
