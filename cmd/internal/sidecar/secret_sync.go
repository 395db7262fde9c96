package sidecar

import (
	"bytes"
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"resilver/cmd/internal/clustersecret"
	"resilver/gossip"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

const (
	secretBusyInterval = time.Second      // between queries to the peers during a rotation or a disagreement
	secretIdleInterval = 10 * time.Second // between queries otherwise
	secretQueryTimeout = 2 * time.Second  // for a peer to answer
)

const pendingGossipKey = "gossip key rotation in progress"

// secretSync keeps the keyring of a data node or an arbiter in step with the other nodes.
type secretSync struct {
	member  *member
	keyring *clustersecret.Keyring

	syncMu    sync.Mutex // keeps older answers from overwriting newer ones
	lastPeers atomic.Pointer[clustersecret.Peers]
}

func newSecretSync(m *member) *secretSync {
	k := &secretSync{member: m, keyring: m.opts.Secret}
	k.lastPeers.Store(&clustersecret.Peers{})
	return k
}

// runSync rereads the secret file, queries the peers and logs new findings, until ctx ends. It queries more often
// while hasWork returns true, and passes each set of answers to work.
func (k *secretSync) runSync(ctx context.Context, hasWork func() bool, work func(context.Context, clustersecret.Peers)) error {
	var logged []admin.Finding
	var asked time.Time
	for pause := time.Duration(0); retry.Wait(ctx, pause) == nil; pause = secretBusyInterval {
		isSteady := len(k.keyring.Reload().Valid) == 1 && !hasWork() && k.keyring.QuorumAgrees(*k.lastPeers.Load())
		if !isSteady || time.Since(asked) > secretIdleInterval {
			work(ctx, k.syncWithPeers(ctx))
			asked = time.Now()
		}

		found := k.lastFindings()
		for _, f := range found {
			if !slices.Contains(logged, f) {
				k.member.opts.Logger.Warn("problem with the cluster secret", "finding", f.Text, "cure", f.Hint)
			}
		}
		logged = found
	}
	return nil
}

// lastFindings are based on the peers' last answers.
func (k *secretSync) lastFindings() []admin.Finding { return k.keyring.Findings(*k.lastPeers.Load()) }

// survey queries all nodes for `resilver secret`. status reports on this node, which is listed first.
func (k *secretSync) survey(ctx context.Context, status func() model.Secrets) admin.Secrets {
	k.keyring.Reload()
	others := k.syncWithPeers(ctx)
	own, node := status(), k.member.cfg.Node
	self := clustersecret.Peer{Node: node.Name, Arbiter: node.Arbiter, Reachable: true, Active: own.Active, Reported: &own}

	out := admin.Secrets{Findings: k.keyring.Findings(others)}
	for _, p := range slices.Concat(clustersecret.Peers{self}, others) {
		n := admin.NodeSecrets{Name: cmp.Or(p.Node, "?"), Arbiter: p.Arbiter, Reachable: p.Reachable, Active: p.Active, Valid: p.ValidSecrets()}
		if p.Reported != nil {
			n.Pending = p.Reported.Pending
		}
		out.Nodes = append(out.Nodes, n)
	}
	return out
}

// syncWithPeers queries all peers and follows them. If that changes this node's certificate it queries once more,
// because peers that refused the old certificate may now report a revocation.
func (k *secretSync) syncWithPeers(ctx context.Context) clustersecret.Peers {
	k.syncMu.Lock()
	defer k.syncMu.Unlock()

	for again := true; ; again = false {
		k.member.peerPort.ReloadCertificates()
		others := k.queryPeers(ctx)
		if ctx.Err() != nil {
			return others // the answers may be incomplete
		}
		k.lastPeers.Store(&others)
		if !k.keyring.SyncWithPeers(others) {
			return others
		}

		k.member.peerPort.ReloadCertificates()
		own := k.keyring.Status()
		k.member.opts.Logger.Info("secrets changed", "valid", own.Valid, "uses", own.Active)
		if !again {
			return others
		}
	}
}

// queryPeers queries the Raft members. If there are none yet, or one is not at its last address, it also queries the
// hosts of the join list: gossip may use a different key by now.
func (k *secretSync) queryPeers(ctx context.Context) (out clustersecret.Peers) {
	s := k.member
	members := slices.DeleteFunc(s.knownNodes(), func(n admin.Member) bool { return !n.Joined })

	var addresses []string
	for _, n := range members {
		if n.Name != s.cfg.Node.Name {
			out = append(out, clustersecret.Peer{Node: n.Name, Voter: n.Voter, Arbiter: n.Arbiter})
			addresses = append(addresses, n.Address)
		}
	}
	if len(members) == 0 || slices.ContainsFunc(members, func(n admin.Member) bool { return !n.Alive }) {
		for _, seed := range s.gossip.Expected() {
			address := net.JoinHostPort(hostOf(seed), strconv.Itoa(s.cfg.Cluster.PeerPort))
			if !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}

	for _, shown := range k.queryAddresses(ctx, addresses) {
		i := slices.IndexFunc(out, func(p clustersecret.Peer) bool { return p.Node == shown.Node })
		switch {
		case len(members) == 0 && shown.Node != s.cfg.Node.Name:
			out = append(out, k.peerFromResult(shown, true))
		case i >= 0 && out[i].Active == "":
			out[i] = k.peerFromResult(shown, out[i].Voter)
		}
	}
	return out
}

func (k *secretSync) queryAddresses(ctx context.Context, addresses []string) []peer.SecretsResult {
	ctx, cancel := context.WithTimeout(ctx, secretQueryTimeout)
	defer cancel()

	out := make([]peer.SecretsResult, len(addresses))
	var asked sync.WaitGroup
	for i, address := range addresses {
		asked.Go(func() { out[i] = k.member.peerPort.Client().Secrets(ctx, address) })
	}
	asked.Wait()
	return out
}

func (k *secretSync) peerFromResult(shown peer.SecretsResult, votes bool) clustersecret.Peer {
	p := clustersecret.Peer{Node: shown.Node, Voter: votes, Arbiter: shown.Arbiter, Reachable: shown.Node != "", Active: shown.CAFingerprint, Reported: shown.Reported}
	if k.member.cfg.Cluster.TLS.Cert == k.keyring.File(clustersecret.CertFile) || p.Active == "" {
		return p
	}

	// With an operator's own certificates, the CA does not identify the secret, so the peer's report is trusted.
	p.Active = k.keyring.Status().Valid[0]
	if p.Reported != nil {
		p.Active = p.Reported.Active
	}
	return p
}

// isGossipKeyRotating reports whether gossip still accepts a key other than the newest.
func (k *secretSync) isGossipKeyRotating() bool {
	newest, err := gossip.ParseKeys([]byte(k.member.latestGossipKey()))
	used, all := k.member.gossip.KeyringStatus()
	return err == nil && (all > 1 || !bytes.Equal(used, newest[0]))
}
