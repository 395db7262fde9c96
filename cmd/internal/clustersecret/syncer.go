package clustersecret

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"resilver/cmd/internal/membership"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

const (
	// busyInterval is the time between queries of the peers during a rotation or a disagreement.
	busyInterval = time.Second
	// idleInterval is the time between queries otherwise.
	idleInterval = 10 * time.Second
	// queryTimeout is how long a peer may take to respond.
	queryTimeout = 2 * time.Second
)

// syncer keeps the keyring of a data node or an arbiter in step with the other nodes.
type syncer struct {
	roster  membership.Roster
	logger  *slog.Logger
	keyring *Keyring

	syncMu    sync.Mutex // keeps older answers from overwriting newer ones
	lastPeers atomic.Pointer[Peers]
}

func newSyncer(keyring *Keyring, roster membership.Roster, logger *slog.Logger) *syncer {
	k := &syncer{keyring: keyring, roster: roster, logger: logger}
	k.lastPeers.Store(&Peers{})
	return k
}

// runSync keeps this node's cluster secrets in step with its peers', until ctx is cancelled. Each pass rereads the
// secret file, and logs new problems with the secret. It queries the peers in every pass while several secrets are
// valid, no quorum agrees on the secret, or the callback needsQuery returns true. Otherwise it queries them once per
// idleInterval. After each query it calls onAnswers.
func (k *syncer) runSync(ctx context.Context, needsQuery func() bool, onAnswers func(context.Context, Peers)) error {
	var logged []admin.Finding
	var queriedAt time.Time
	for pause := time.Duration(0); retry.Wait(ctx, pause) == nil; pause = busyInterval {
		isSteady := len(k.keyring.Reload().Valid) == 1 && !needsQuery() && k.keyring.QuorumAgrees(*k.lastPeers.Load())
		if !isSteady || time.Since(queriedAt) > idleInterval {
			onAnswers(ctx, k.syncWithPeers(ctx))
			queriedAt = time.Now()
		}

		found := k.lastFindings()
		for _, f := range found {
			if !slices.Contains(logged, f) {
				k.logger.Warn("problem with the cluster secret", "finding", f.Text, "cure", f.Hint)
			}
		}
		logged = found
	}
	return nil
}

// lastFindings returns the problems with the cluster secret, according to the peers' last responses.
func (k *syncer) lastFindings() []admin.Finding { return k.keyring.Findings(*k.lastPeers.Load()) }

// survey asks all nodes which cluster secrets they have, for `resilver secret`. It gets this node's answer from
// ownStatus, and lists that answer first.
func (k *syncer) survey(ctx context.Context, ownStatus func() model.Secrets) admin.Secrets {
	k.keyring.Reload()
	others := k.syncWithPeers(ctx)
	own := ownStatus()
	node := k.roster.Config.Node
	self := Peer{
		Node:      node.Name,
		Arbiter:   node.Arbiter,
		Reachable: true,
		Active:    own.Active,
		Reported:  &own,
	}

	out := admin.Secrets{Findings: k.keyring.Findings(others)}
	for _, p := range slices.Concat(Peers{self}, others) {
		n := admin.NodeSecrets{
			Name:      cmp.Or(p.Node, "?"),
			Arbiter:   p.Arbiter,
			Reachable: p.Reachable,
			Active:    p.Active,
			Valid:     p.ValidSecrets(),
		}
		if p.Reported != nil {
			n.Pending = p.Reported.Pending
		}
		out.Nodes = append(out.Nodes, n)
	}
	return out
}

// syncWithPeers queries all peers and updates the keyring from their responses. If that changes this node's
// certificate, it queries once more, because peers that refused the old certificate may now report a revocation.
func (k *syncer) syncWithPeers(ctx context.Context) Peers {
	k.syncMu.Lock()
	defer k.syncMu.Unlock()

	for isFirstTry := true; ; isFirstTry = false {
		k.roster.Port.ReloadCertificates()
		others := k.queryPeers(ctx)
		if ctx.Err() != nil {
			return others // the answers may be incomplete
		}
		k.lastPeers.Store(&others)
		if !k.keyring.SyncWithPeers(others) {
			return others
		}

		k.roster.Port.ReloadCertificates()
		own := k.keyring.Status()
		k.logger.Info("secrets changed", "valid", own.Valid, "uses", own.Active)
		if !isFirstTry {
			return others
		}
	}
}

// queryPeers asks the other Raft members which cluster secrets they have. It also asks the hosts in the configuration
// key cluster.join if Raft has no members yet, or if a member seems to be down. That member may only have moved to a
// new address. Gossip cannot find it there if it no longer shares a gossip key with this node.
func (k *syncer) queryPeers(ctx context.Context) (peers Peers) {
	members := slices.DeleteFunc(k.roster.Nodes(), func(n admin.Member) bool { return !n.Joined })

	var addresses []string
	for _, n := range members {
		if n.Name != k.roster.Config.Node.Name {
			peers = append(peers, Peer{Node: n.Name, Voter: n.Voter, Arbiter: n.Arbiter})
			addresses = append(addresses, n.Address)
		}
	}
	if len(members) == 0 || slices.ContainsFunc(members, func(n admin.Member) bool { return !n.Alive }) {
		for _, seed := range k.roster.Gossip.ExpectedSeeds() {
			host, _, _ := net.SplitHostPort(seed)
			address := net.JoinHostPort(host, strconv.Itoa(k.roster.Config.Cluster.PeerPort))
			if !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}

	for _, result := range k.queryAddresses(ctx, addresses) {
		i := slices.IndexFunc(peers, func(p Peer) bool { return p.Node == result.Node })
		switch {
		case len(members) == 0 && result.Node != k.roster.Config.Node.Name: // before Raft has formed, every node counts as a voter
			peers = append(peers, k.peerFromResult(result, true))
		case i >= 0 && peers[i].Active == "": // a member's first response counts
			peers[i] = k.peerFromResult(result, peers[i].Voter)
		}
	}
	return peers
}

// queryAddresses asks the sidecars at the given addresses concurrently which cluster secrets they have. The results are
// in the order of the addresses.
func (k *syncer) queryAddresses(ctx context.Context, addresses []string) []peer.SecretsResult {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	out := make([]peer.SecretsResult, len(addresses))
	var requests sync.WaitGroup
	for i, address := range addresses {
		requests.Go(func() { out[i] = k.roster.Port.Client().Secrets(ctx, address) })
	}
	requests.Wait()
	return out
}

// peerFromResult converts a peer's answer about its cluster secrets to a [Peer]. The field Active is the
// ID of the secret that the peer uses. That ID is normally the fingerprint of the CA that signed the peer's
// certificate.
func (k *syncer) peerFromResult(result peer.SecretsResult, isVoter bool) Peer {
	p := Peer{
		Node:      result.Node,
		Voter:     isVoter,
		Arbiter:   result.Arbiter,
		Reachable: result.Node != "",
		Active:    result.CAFingerprint,
		Reported:  result.Reported,
	}
	if k.roster.Config.Cluster.TLS.Cert == k.keyring.KeyFilePath(CertFile) || p.Active == "" {
		return p
	}

	// With an operator's own certificates, the CA does not identify the secret, so the peer's report is trusted.
	// A peer without a report is assumed to use this node's oldest valid secret.
	p.Active = k.keyring.Status().Valid[0]
	if p.Reported != nil {
		p.Active = p.Reported.Active
	}
	return p
}

var errNoSecret = admin.UsageErrorf("only nodes in containers derive their keys from a secret; see docs/certificates.md for how to rotate this cluster's keys")
