package sidecar

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/config/secret"
	"resilver/gossip"
	"resilver/gossip/peer"
	"resilver/healing/accounts"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// The others are asked for their secrets every secretPace while there is a finding.
	secretPace = time.Second
	secretRest = 10 * time.Second
	secretAsk  = 2 * time.Second // for one to answer
	// secretFollow is for all to use the secret that an operator has chosen.
	secretFollow = 12 * time.Second
	// keyTurn is how long a node leaves a new gossip key to the leader, and to its own last try.
	keyTurn = 20 * time.Second
)

// sharedSecret keeps what is made of a container's secret in step with the other nodes:
// certificates, accounts, and the gossip key.
type sharedSecret struct {
	s        *Sidecar
	ring     *clustersecret.Keyring
	accounts *accounts.Reconciler
	gossips  string // the secret that the key of cluster.gossip_key_file was made of
	// Of run alone: when a new gossip key was last not called for, and last asked for.
	keyFine, keyTried time.Time

	asking sync.Mutex // so that what was heard last is the newest
	heard  atomic.Pointer[clustersecret.Peers]
}

func (s *Sidecar) buildSecret() (err error) {
	if s.o.Secret == nil {
		return nil
	}
	k := &sharedSecret{s: s, ring: s.o.Secret, gossips: s.o.Secret.Status().Valid[0], keyFine: time.Now()}
	k.heard.Store(&clustersecret.Peers{})
	s.secret = k
	if r := s.cfg.MySQL.Replication; r.User == clustersecret.ReplicationUser && r.PasswordFile != k.ring.File(clustersecret.ReplicationFile) {
		k.ring.SetCustomPassword(s.replication)
	}
	k.accounts, err = accounts.New(accounts.Options{
		Server: s.server, Source: mysqld.LiveServer{Server: s.server}.SourceConfig, StateDir: s.cfg.StateDir, Logger: s.o.Logger,
		User: clustersecret.ReplicationUser, SidecarPasswordFile: s.cfg.MySQL.PasswordFile, Desired: k.passwords,
		SecretHasQuorum: func(ctx context.Context) bool { return k.ring.QuorumAgrees(k.syncWithPeers(ctx)) },
		Primary:         func() bool { return new(s.loop.Serving()).WhyNotPrimary() == "" },
		Differing: func(context.Context) []string {
			return k.heard.Load().NamesWhere(func(p clustersecret.Peer) bool { return p.Reported != nil && p.Reported.AccountDiffers })
		},
	})
	return err
}

// passwords are those of the accounts that resilver has made. An operator's own stay his.
func (k *sharedSecret) passwords() (out accounts.Passwords) {
	m := k.s.cfg.MySQL
	if filepath.Base(m.PasswordFile) == bundle.PasswordFile {
		out.Sidecar, _ = k.ring.Passwords()
	}
	if m.Replication.User == clustersecret.ReplicationUser {
		out.Replication = k.s.replicationPassword()
	}
	return out
}

// replicationPassword is that of mysql.replication.
func (s *Sidecar) replicationPassword() secret.Secret {
	if ring := s.o.Secret; ring != nil && s.cfg.MySQL.Replication.PasswordFile == ring.File(clustersecret.ReplicationFile) {
		_, password := ring.Passwords()
		return password
	}
	return s.replication
}

// run goes on until ctx ends.
func (k *sharedSecret) run(ctx context.Context) error {
	var said []admin.Finding
	var asked time.Time
	for pause := time.Duration(0); retry.Wait(ctx, pause) == nil; pause = secretPace {
		rests := len(k.ring.Reload().Valid) == 1 && !k.gossipKeyStale() && k.ring.QuorumAgrees(*k.heard.Load())
		if !rests || time.Since(asked) > secretRest {
			k.rotateGossipKey(ctx, k.syncWithPeers(ctx))
			asked = time.Now()
		}
		found := k.findings()
		for _, f := range found {
			if !slices.Contains(said, f) {
				k.s.o.Logger.Warn("problem with the cluster secret", "finding", f.Text, "cure", f.Hint)
			}
		}
		said = found
	}
	return nil
}

// findings go by what was heard last. There are none outside containers.
func (k *sharedSecret) findings() []admin.Finding {
	if k == nil {
		return nil
	}
	return k.ring.Findings(*k.heard.Load())
}

// findingsNow are those after all others were asked.
func (k *sharedSecret) findingsNow(ctx context.Context) []admin.Finding {
	if k != nil {
		k.syncWithPeers(ctx)
	}
	return k.findings()
}

// syncWithPeers asks all others now, and follows them. Another certificate may get other answers: those
// are heard at once, as they may end the secret that is still trusted here.
func (k *sharedSecret) syncWithPeers(ctx context.Context) clustersecret.Peers {
	k.asking.Lock()
	defer k.asking.Unlock()
	for again := true; ; again = false {
		k.s.port.ReloadCertificates()
		others := k.queryPeers(ctx)
		if ctx.Err() != nil {
			return others // of which nobody may have been heard
		}
		k.heard.Store(&others)
		if !k.ring.SyncWithPeers(others) {
			return others
		}
		k.s.port.ReloadCertificates()
		own := k.ring.Status()
		k.s.o.Logger.Info("secrets changed", "valid", own.Valid, "uses", own.Active)
		if !again {
			return others
		}
	}
}

// queryPeers asks the members of the group. Before there is one, and for those that are not at their
// last address, it asks the hosts of the join list: gossip may have another key by now.
func (k *sharedSecret) queryPeers(ctx context.Context) (out clustersecret.Peers) {
	s := k.s
	members := slices.DeleteFunc(s.nodes(), func(n admin.Member) bool { return !n.Joined })
	var addresses []string
	for _, n := range members {
		if n.Name != s.cfg.Node.Name {
			out, addresses = append(out, clustersecret.Peer{Node: n.Name, Voter: n.Voter}), append(addresses, n.Address)
		}
	}
	if len(members) == 0 || slices.ContainsFunc(members, func(n admin.Member) bool { return !n.Alive }) {
		for _, seed := range s.gossip.Expected() {
			if address := net.JoinHostPort(hostOf(seed), strconv.Itoa(s.cfg.Cluster.PeerPort)); !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}
	for _, shown := range k.queryAddress(ctx, addresses) {
		switch i := slices.IndexFunc(out, func(p clustersecret.Peer) bool { return p.Node == shown.Node }); {
		case len(members) == 0 && shown.Node != s.cfg.Node.Name:
			out = append(out, k.peerOf(shown, true))
		case i >= 0 && out[i].Active == "":
			out[i] = k.peerOf(shown, out[i].Voter)
		}
	}
	return out
}

func (k *sharedSecret) queryAddress(ctx context.Context, addresses []string) []peer.SecretsResult {
	ctx, cancel := context.WithTimeout(ctx, secretAsk)
	defer cancel()
	out := make([]peer.SecretsResult, len(addresses))
	var asked sync.WaitGroup
	for i, address := range addresses {
		asked.Go(func() { out[i] = k.s.port.Client().Secrets(ctx, address) })
	}
	asked.Wait()
	return out
}

func (k *sharedSecret) peerOf(shown peer.SecretsResult, votes bool) clustersecret.Peer {
	p := clustersecret.Peer{Node: shown.Node, Voter: votes, Reachable: shown.Node != "", Active: shown.CAFingerprint, Reported: shown.Reported}
	if k.s.cfg.Cluster.TLS.Cert == k.ring.File(clustersecret.CertFile) || p.Active == "" {
		return p
	}
	// The certificates are an operator's own, and vouch for what a node says.
	if p.Active = k.ring.Status().Valid[0]; p.Reported != nil {
		p.Active = p.Reported.Active
	}
	return p
}

// status is what this node has now; nothing outside containers.
func (k *sharedSecret) status() model.Secrets {
	if k == nil {
		return model.Secrets{}
	}
	own, kept := k.ring.Reload(), k.accounts.State()
	if own.AccountDiffers = kept.Differs; kept.Pending != "" {
		own.Pending = append(own.Pending, kept.Pending)
	}
	if k.gossipKeyStale() || k.gossipKeyRotating() {
		own.Pending = append(own.Pending, "gossip key rotation in progress")
	}
	return own
}

// gossipKeyStale says that the newest gossip key may be known to somebody who has no valid secret.
func (k *sharedSecret) gossipKeyStale() bool {
	if key := k.s.lastKey(); key != "" {
		return !k.ring.Sealed(key)
	}
	return k.s.cfg.Cluster.GossipKeyFile != "" && k.gossips != k.ring.Status().Valid[0]
}

// gossipKeyRotating says that gossip still understands another key than the newest.
func (k *sharedSecret) gossipKeyRotating() bool {
	newest, err := gossip.ParseKeys([]byte(k.s.lastKey()))
	used, all := k.s.gossip.KeyringStatus()
	return err == nil && (all > 1 || !bytes.Equal(used, newest[0]))
}

// rotateGossipKey has the group change an old gossip key, once nobody is left who would tell the new one
// to the holder of an ended secret. That is the leader's to do, but only a node that has run by the
// old key of its file may know of it.
func (k *sharedSecret) rotateGossipKey(ctx context.Context, others clustersecret.Peers) {
	oldest := k.ring.Status().Valid[0]
	behind := slices.ContainsFunc(others, func(p clustersecret.Peer) bool { return p.ValidSecrets() != nil && p.ValidSecrets()[0] != oldest })
	if !k.gossipKeyStale() || behind || !k.ring.QuorumAgrees(others) {
		k.keyFine = time.Now()
		return
	}
	leads := k.s.leases.State().Leader == k.s.cfg.Node.Name
	if !leads && time.Since(k.keyFine) < keyTurn || time.Since(k.keyTried) < keyTurn {
		return
	}
	k.keyTried = time.Now()
	if err := k.s.rotateGossipKey(ctx, model.Removal{By: "resilver"}); err != nil && ctx.Err() == nil {
		k.s.o.Logger.Warn("cannot rotate the gossip key yet", "error", err)
	}
}

// blocksFirstStart keeps a cluster from being begun with a secret that can be guessed. One that has
// a primary, or had, is older than this rule.
func (k *sharedSecret) blocksFirstStart(first policy.FirstStart, view state.View) policy.FirstStart {
	if k == nil || first.Role == state.RoleReplica || view.Primary != nil || k.ring.WeakReason() == "" {
		return first
	}
	why := fmt.Sprintf("cannot create a new cluster with the secret in %s, which %s: replace it with the output of `%s`, and restart all nodes",
		k.ring.Source(), k.ring.WeakReason(), clustersecret.GenerateCommand)
	if first.Role == state.RoleUnknown {
		why += "; if the secret belongs to an existing cluster: " + first.Reason
	}
	return policy.FirstStart{Role: state.RoleUnknown, Reason: why}
}

var errNoSecret = admin.Usage("only nodes in containers derive their keys from a secret; see docs/install.md for how to rotate this cluster's keys")

// Secrets asks all nodes which they have.
func (d *daemon) Secrets(ctx context.Context) (admin.Secrets, error) {
	if d.secret == nil {
		return admin.Secrets{}, errNoSecret
	}
	d.secret.ring.Reload()
	others, own := d.secret.syncWithPeers(ctx), d.secret.status()
	out := admin.Secrets{Findings: d.secret.ring.Findings(others)}
	for _, p := range slices.Insert(slices.Clone(others), 0, clustersecret.Peer{Node: d.cfg.Node.Name, Reachable: true, Active: own.Active, Reported: &own}) {
		n := admin.NodeSecrets{Name: cmp.Or(p.Node, "?"), Reachable: p.Reachable, Active: p.Active, Valid: p.ValidSecrets()}
		if p.Reported != nil {
			n.Pending = p.Reported.Pending
		}
		out.Nodes = append(out.Nodes, n)
	}
	return out, nil
}

// RevokeOldSecrets has all that have the newest secret use it, and then ends the older ones here.
func (d *daemon) RevokeOldSecrets(ctx context.Context, r admin.RevokeSecretsRequest, _ string) (admin.Secrets, error) {
	now, err := d.Secrets(ctx)
	if err != nil {
		return now, err
	}
	k, own := d.secret, now.Nodes[0].Valid
	newest := own[len(own)-1]
	if len(own) == 1 {
		if len(k.ring.Status().Revoked) > 0 && slices.ContainsFunc(now.Nodes, func(n admin.NodeSecrets) bool { return len(n.Pending) > 0 }) {
			return now, nil // it is under way
		}
		why := "only one secret is valid on " + d.cfg.Node.Name + ", which reads " + k.ring.Source() + ": " + clustersecret.RotationHint
		for _, f := range now.Findings {
			why += "; " + f.Text
		}
		return now, &admin.Error{Code: admin.CodeRefused, Message: why}
	}
	if why := d.revocationBlockers(*k.heard.Load(), newest); why != "" && !r.Force {
		return now, &admin.Error{Code: admin.CodeRefused, Message: why + "; use --force to revoke the old secret anyway, for example if a node is compromised"}
	}
	defer k.ring.Announce(newest)()
	err = retry.Until(ctx, secretFollow, secretPace/4, func() (bool, error) {
		if late := k.syncWithPeers(ctx).NamesWhere(func(p clustersecret.Peer) bool {
			return slices.Contains(p.ValidSecrets(), newest) && p.Active != newest
		}); len(late) > 0 {
			return false, fmt.Errorf("nothing was revoked because the new secret is not yet used by %s: check their logs", strings.Join(late, ", "))
		}
		return true, nil
	})
	if err != nil && !r.Force {
		return now, err
	}
	if err := k.ring.RevokeBefore(newest); err != nil {
		return now, err
	}
	d.o.Logger.Info("old secrets revoked", "valid", newest)
	return d.Secrets(ctx)
}

// revocationBlockers says who or what would be hurt if only this secret were valid.
func (d *daemon) revocationBlockers(others clustersecret.Peers, id string) string {
	lack := others.NamesWhere(func(p clustersecret.Peer) bool { return p.Lacks(id) })
	away := others.NamesWhere(func(p clustersecret.Peer) bool { return p.ValidSecrets() == nil })
	switch lease, primary := d.leases.State().ActiveLease(), d.leases.Primary(); {
	case len(lack) > 0:
		return "the new secret is not valid on " + strings.Join(lack, ", ") + ": add it to each of them, and upgrade any that runs an older release"
	case !others.QuorumAccepts(id):
		return "quorum is required: start " + strings.Join(away, ", ")
	case primary != nil && slices.Contains(away, primary.Node):
		return primary.Node + " is the primary and does not respond: start it, or promote another node"
	case lease != nil:
		return "rebuild " + lease.ID + " of " + lease.Holder + " is in progress: wait for it to finish, or run `resilver cancel` on " + lease.Holder
	}
	return ""
}
