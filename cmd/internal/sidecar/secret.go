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
	ring     *clustersecret.Ring
	accounts *accounts.Keeper
	gossips  string // the secret that the key of cluster.gossip_key_file was made of
	// Of run alone: when a new gossip key was last not called for, and last asked for.
	keyFine, keyTried time.Time

	asking sync.Mutex // so that what was heard last is the newest
	heard  atomic.Pointer[clustersecret.Others]
}

func (s *Sidecar) buildSecret() (err error) {
	if s.o.Secret == nil {
		return nil
	}
	k := &sharedSecret{s: s, ring: s.o.Secret, gossips: s.o.Secret.Said().Valid[0], keyFine: time.Now()}
	k.heard.Store(&clustersecret.Others{})
	s.secret = k
	if r := s.cfg.MySQL.Replication; r.User == clustersecret.ReplicationUser && r.PasswordFile != k.ring.File(clustersecret.ReplicationFile) {
		k.ring.OwnPassword(s.replication)
	}
	k.accounts, err = accounts.New(accounts.Options{
		Server: s.server, Source: mysqld.Live{Server: s.server}.SourceConfig, StateDir: s.cfg.StateDir, Logger: s.o.Logger,
		User: clustersecret.ReplicationUser, OwnFile: s.cfg.MySQL.PasswordFile, Wanted: k.passwords,
		Agreed:  func(ctx context.Context) bool { return k.ring.Agreed(k.ask(ctx)) },
		Primary: func() bool { return new(s.loop.Serving()).NotPrimary() == "" },
		Differing: func(context.Context) []string {
			return k.heard.Load().Which(func(p clustersecret.Peer) bool { return p.Says != nil && p.Says.AccountDiffers })
		},
	})
	return err
}

// passwords are those of the accounts that resilver has made. An operator's own stay his.
func (k *sharedSecret) passwords() (out accounts.Passwords) {
	m := k.s.cfg.MySQL
	if filepath.Base(m.PasswordFile) == bundle.PasswordFile {
		out.Own, _ = k.ring.Passwords()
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
		rests := len(k.ring.Reread().Valid) == 1 && !k.oldKey() && k.ring.Agreed(*k.heard.Load())
		if !rests || time.Since(asked) > secretRest {
			k.renewKey(ctx, k.ask(ctx))
			asked = time.Now()
		}
		found := k.findings()
		for _, f := range found {
			if !slices.Contains(said, f) {
				k.s.o.Logger.Warn("problem with the cluster secret", "finding", f.Text, "cure", f.Cure)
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
		k.ask(ctx)
	}
	return k.findings()
}

// ask asks all others now, and follows them. Another certificate may get other answers: those
// are heard at once, as they may end the secret that is still trusted here.
func (k *sharedSecret) ask(ctx context.Context) clustersecret.Others {
	k.asking.Lock()
	defer k.asking.Unlock()
	for again := true; ; again = false {
		k.s.port.Reread()
		others := k.askEach(ctx)
		if ctx.Err() != nil {
			return others // of which nobody may have been heard
		}
		k.heard.Store(&others)
		if !k.ring.Hear(others) {
			return others
		}
		k.s.port.Reread()
		own := k.ring.Said()
		k.s.o.Logger.Info("secrets changed", "valid", own.Valid, "uses", own.Uses)
		if !again {
			return others
		}
	}
}

// askEach asks the members of the group. Before there is one, and for those that are not at their
// last address, it asks the hosts of the join list: gossip may have another key by now.
func (k *sharedSecret) askEach(ctx context.Context) (out clustersecret.Others) {
	s := k.s
	members := slices.DeleteFunc(s.nodes(), func(n admin.Member) bool { return !n.Joined })
	var addresses []string
	for _, n := range members {
		if n.Name != s.cfg.Node.Name {
			out, addresses = append(out, clustersecret.Peer{Node: n.Name, Votes: n.Votes}), append(addresses, n.Address)
		}
	}
	if len(members) == 0 || slices.ContainsFunc(members, func(n admin.Member) bool { return !n.Alive }) {
		for _, seed := range s.gossip.Expected() {
			if address := net.JoinHostPort(hostOf(seed), strconv.Itoa(s.cfg.Cluster.PeerPort)); !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}
	for _, shown := range k.askAt(ctx, addresses) {
		switch i := slices.IndexFunc(out, func(p clustersecret.Peer) bool { return p.Node == shown.Node }); {
		case len(members) == 0 && shown.Node != s.cfg.Node.Name:
			out = append(out, k.peerOf(shown, true))
		case i >= 0 && out[i].Uses == "":
			out[i] = k.peerOf(shown, out[i].Votes)
		}
	}
	return out
}

func (k *sharedSecret) askAt(ctx context.Context, addresses []string) []peer.Shown {
	ctx, cancel := context.WithTimeout(ctx, secretAsk)
	defer cancel()
	out := make([]peer.Shown, len(addresses))
	var asked sync.WaitGroup
	for i, address := range addresses {
		asked.Go(func() { out[i] = k.s.port.Client().Secrets(ctx, address) })
	}
	asked.Wait()
	return out
}

func (k *sharedSecret) peerOf(shown peer.Shown, votes bool) clustersecret.Peer {
	p := clustersecret.Peer{Node: shown.Node, Votes: votes, There: shown.Node != "", Uses: shown.Authority, Says: shown.Says}
	if k.s.cfg.Cluster.TLS.Cert == k.ring.File(clustersecret.CertFile) || p.Uses == "" {
		return p
	}
	// The certificates are an operator's own, and vouch for what a node says.
	if p.Uses = k.ring.Said().Valid[0]; p.Says != nil {
		p.Uses = p.Says.Uses
	}
	return p
}

// said is what this node has now; nothing outside containers.
func (k *sharedSecret) said() model.Secrets {
	if k == nil {
		return model.Secrets{}
	}
	own, kept := k.ring.Reread(), k.accounts.State()
	if own.AccountDiffers = kept.Differs; kept.Pending != "" {
		own.Pending = append(own.Pending, kept.Pending)
	}
	if k.oldKey() || k.keyTurns() {
		own.Pending = append(own.Pending, "gossip key rotation in progress")
	}
	return own
}

// oldKey says that the newest gossip key may be known to somebody who has no valid secret.
func (k *sharedSecret) oldKey() bool {
	if key := k.s.lastKey(); key != "" {
		return !k.ring.Sealed(key)
	}
	return k.s.cfg.Cluster.GossipKeyFile != "" && k.gossips != k.ring.Said().Valid[0]
}

// keyTurns says that gossip still understands another key than the newest.
func (k *sharedSecret) keyTurns() bool {
	newest, err := gossip.ParseKeys([]byte(k.s.lastKey()))
	used, all := k.s.gossip.Understands()
	return err == nil && (all > 1 || !bytes.Equal(used, newest[0]))
}

// renewKey has the group change an old gossip key, once nobody is left who would tell the new one
// to the holder of an ended secret. That is the leader's to do, but only a node that has run by the
// old key of its file may know of it.
func (k *sharedSecret) renewKey(ctx context.Context, others clustersecret.Others) {
	oldest := k.ring.Said().Valid[0]
	behind := slices.ContainsFunc(others, func(p clustersecret.Peer) bool { return p.Has() != nil && p.Has()[0] != oldest })
	if !k.oldKey() || behind || !k.ring.Agreed(others) {
		k.keyFine = time.Now()
		return
	}
	leads := k.s.leases.State().Leader == k.s.cfg.Node.Name
	if !leads && time.Since(k.keyFine) < keyTurn || time.Since(k.keyTried) < keyTurn {
		return
	}
	k.keyTried = time.Now()
	if err := k.s.changeKey(ctx, model.Removal{By: "resilver"}); err != nil && ctx.Err() == nil {
		k.s.o.Logger.Warn("cannot rotate the gossip key yet", "error", err)
	}
}

// holdsFirstStart keeps a cluster from being begun with a secret that can be guessed. One that has
// a primary, or had, is older than this rule.
func (k *sharedSecret) holdsFirstStart(first policy.FirstStart, view state.View) policy.FirstStart {
	if k == nil || first.As == state.RoleReplica || view.Primary != nil || k.ring.Simple() == "" {
		return first
	}
	why := fmt.Sprintf("cannot create a new cluster with the secret in %s, which %s: replace it with the output of `%s`, and restart all nodes",
		k.ring.Source(), k.ring.Simple(), clustersecret.Make)
	if first.As == state.RoleUnknown {
		why += "; if the secret belongs to an existing cluster: " + first.Why
	}
	return policy.FirstStart{As: state.RoleUnknown, Why: why}
}

var errNoSecret = admin.Usage("only nodes in containers derive their keys from a secret; see docs/install.md for how to rotate this cluster's keys")

// Secrets asks all nodes which they have.
func (d *daemon) Secrets(ctx context.Context) (admin.Secrets, error) {
	if d.secret == nil {
		return admin.Secrets{}, errNoSecret
	}
	d.secret.ring.Reread()
	others, own := d.secret.ask(ctx), d.secret.said()
	out := admin.Secrets{Findings: d.secret.ring.Findings(others)}
	for _, p := range slices.Insert(slices.Clone(others), 0, clustersecret.Peer{Node: d.cfg.Node.Name, There: true, Uses: own.Uses, Says: &own}) {
		n := admin.NodeSecrets{Name: cmp.Or(p.Node, "?"), There: p.There, Uses: p.Uses, Valid: p.Has()}
		if p.Says != nil {
			n.Pending = p.Says.Pending
		}
		out.Nodes = append(out.Nodes, n)
	}
	return out, nil
}

// EndSecret has all that have the newest secret use it, and then ends the older ones here.
func (d *daemon) EndSecret(ctx context.Context, r admin.EndSecretRequest, _ string) (admin.Secrets, error) {
	now, err := d.Secrets(ctx)
	if err != nil {
		return now, err
	}
	k, own := d.secret, now.Nodes[0].Valid
	newest := own[len(own)-1]
	if len(own) == 1 {
		if len(k.ring.Said().Ended) > 0 && slices.ContainsFunc(now.Nodes, func(n admin.NodeSecrets) bool { return len(n.Pending) > 0 }) {
			return now, nil // it is under way
		}
		why := "only one secret is valid on " + d.cfg.Node.Name + ", which reads " + k.ring.Source() + ": " + clustersecret.Change
		for _, f := range now.Findings {
			why += "; " + f.Text
		}
		return now, &admin.Error{Code: admin.CodeRefused, Message: why}
	}
	if why := d.notYet(*k.heard.Load(), newest); why != "" && !r.Force {
		return now, &admin.Error{Code: admin.CodeRefused, Message: why + "; use --force to revoke the old secret anyway, for example if a node is compromised"}
	}
	defer k.ring.Announce(newest)()
	err = retry.Until(ctx, secretFollow, secretPace/4, func() (bool, error) {
		if late := k.ask(ctx).Which(func(p clustersecret.Peer) bool { return slices.Contains(p.Has(), newest) && p.Uses != newest }); len(late) > 0 {
			return false, fmt.Errorf("nothing was revoked because the new secret is not yet used by %s: check their logs", strings.Join(late, ", "))
		}
		return true, nil
	})
	if err != nil && !r.Force {
		return now, err
	}
	if err := k.ring.EndBefore(newest); err != nil {
		return now, err
	}
	d.o.Logger.Info("old secrets revoked", "valid", newest)
	return d.Secrets(ctx)
}

// notYet says who or what would be hurt if only this secret were valid.
func (d *daemon) notYet(others clustersecret.Others, id string) string {
	lack := others.Which(func(p clustersecret.Peer) bool { return p.Lacks(id) })
	away := others.Which(func(p clustersecret.Peer) bool { return p.Has() == nil })
	switch lease, primary := d.leases.State().InForce(), d.leases.Primary(); {
	case len(lack) > 0:
		return "the new secret is not valid on " + strings.Join(lack, ", ") + ": add it to each of them, and upgrade any that runs an older release"
	case !others.MostHave(id):
		return "quorum is required: start " + strings.Join(away, ", ")
	case primary != nil && slices.Contains(away, primary.Node):
		return primary.Node + " is the primary and does not respond: start it, or promote another node"
	case lease != nil:
		return "rebuild " + lease.ID + " of " + lease.Holder + " is in progress: wait for it to finish, or run `resilver cancel` on " + lease.Holder
	}
	return ""
}
