package sidecar

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"resilver/config/quote"
	"resilver/gossip"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// Nodes are the sidecars of the cluster, and until when their certificates are good.
func (s *member) Nodes(ctx context.Context) (admin.Nodes, error) {
	out := admin.Nodes{Nodes: s.knownNodes(), Removed: s.raft.Removals()}
	var asked sync.WaitGroup
	for i := range out.Nodes {
		n := &out.Nodes[i]
		asked.Go(func() { n.CertificateExpiry = state.StampOf(s.peerPort.CertificateExpiry(ctx, n.Name)) })
	}
	asked.Wait()
	return out, nil
}

// knownNodes are the sidecars that gossip or raft know. It asks nobody: a machine that has
// just died would hold it up.
func (s *member) knownNodes() (out []admin.Member) {
	group, gone := s.raft.State(), s.raft.RemovedNodes()
	for _, m := range s.gossip.Members() {
		if !slices.ContainsFunc(gone, func(r model.Removal) bool { return r.Node == m.Name }) {
			out = append(out, admin.Member{Name: m.Name, Address: m.PeerAddress, Alive: m.Alive,
				Since: state.StampOf(m.Since), Release: m.Version, Arbiter: m.Arbiter})
		}
	}
	for _, name := range group.Members { // that were not heard since this sidecar started
		if !slices.ContainsFunc(out, func(n admin.Member) bool { return n.Name == name }) {
			out = append(out, admin.Member{Name: name, Address: s.raft.PeerAddress(name), Arbiter: slices.Contains(group.Arbiters, name)})
		}
	}
	for i, n := range out {
		out[i].Joined, out[i].Voter = slices.Contains(group.Members, n.Name), slices.Contains(group.Voters, n.Name)
	}
	return out
}

// expectedNodeCount is how many nodes there should be: those of the group, and until there is one
// those of the join list, which later only says where to look for others.
func (s *member) expectedNodeCount() int {
	if members := s.raft.State().Members; len(members) > 0 {
		return len(members)
	}
	return len(s.gossip.Expected())
}

// neverSeenAddresses are the gossip addresses of those that were not heard since this sidecar started.
func (s *member) neverSeenAddresses() (out []string) {
	if len(s.raft.State().Members) == 0 {
		return s.gossip.NeverSeen()
	}
	for _, n := range s.knownNodes() {
		if n.Joined && !n.Alive && n.Since.IsZero() {
			out = append(out, s.gossipAddress(n))
		}
	}
	return out
}

// RemoveNode takes a node that is gone out of the cluster, and has the gossip key change,
// which it knows.
// Force is for a stolen key, whose thief looks alive. Passwords of MySQL that lay there are not changed.
func (s *member) RemoveNode(ctx context.Context, r admin.RemoveRequest, by string) error {
	if err := peer.CheckName("node", r.Node); err != nil {
		return admin.Usage("%s", err)
	}
	if r.MajorityLost {
		return s.forceNewCluster(ctx, append([]string{r.Node}, r.Others...), by)
	}
	if len(r.Others) > 0 {
		return admin.Usage("remove one node at a time, or use --majority-lost if quorum is permanently lost")
	}
	all := s.knownNodes()
	i := slices.IndexFunc(all, func(n admin.Member) bool { return n.Name == r.Node })
	switch {
	case r.Node == s.cfg.Node.Name:
		return admin.Usage("%s cannot remove itself: run this on another node", r.Node)
	case i < 0 && !r.Force:
		return admin.Usage("unknown node %q; see `resilver node list`. Use --force to revoke certificates with that name anyway", r.Node)
	case i >= 0 && all[i].Alive && all[i].Arbiter && !r.Force:
		// A stopped arbiter counts as a failed voter until it is removed, so it is removed first.
		return &admin.Error{Code: admin.CodeRefused, Message: "the arbiter " + r.Node + " is alive, and two data nodes cannot fail over without one. " +
			"To remove it, run `resilver node remove --force " + quote.Shell(r.Node) + "`, and then uninstall it"}
	case i >= 0 && all[i].Alive && !r.Force:
		return &admin.Error{Code: admin.CodeRefused, Message: r.Node + " is alive: first run `systemctl disable --now resilver` on " + r.Node + ", or add --force (for example if its key was stolen)"}
	case i >= 0 && all[i].Alive && s.roleOf(r.Node).Role == state.RolePrimary:
		return &admin.Error{Code: admin.CodeRefused, Message: r.Node + " is the primary, and load balancers would no longer find it: switch over to another node first. If its key was stolen, replace the CA, which needs no downtime (docs/install.md)"}
	case i >= 0 && all[i].Alive && len(votersMissingForQuorum(all, r.Node)) > 0:
		return &admin.Error{Code: admin.CodeRefused, Message: "without " + r.Node + " the cluster would lose quorum, and no node could be rebuilt or removed: first start or remove " + strings.Join(votersMissingForQuorum(all, r.Node), ", ")}
	case !s.raft.State().Quorum && len(votersMissingForQuorum(all, "")) > 0:
		return &admin.Error{Code: admin.CodeRefused, Message: noQuorumHint(votersMissingForQuorum(all, ""))}
	}
	removal := model.Removal{Node: r.Node, By: by}
	if i >= 0 {
		removal.Address = s.gossipAddress(all[i])
	}
	err := s.removeAndRotateGossipKey(ctx, removal)
	if busy, is := errors.AsType[*model.Refusal](err); is {
		return &admin.Error{Code: admin.CodeRefused, Message: busy.Reason + ": wait for it to finish, or run `resilver cancel` on the node that holds the lease; if that host is permanently lost, run `resilver ack` once the circuit breaker has opened"}
	}
	return err
}

// noQuorumHint says what can be done where those voters are away.
func noQuorumHint(away []string) string {
	return "the cluster has no quorum while " + strings.Join(away, ", ") + " are unreachable: start them. Only if they are permanently lost, run `resilver node remove " +
		quote.Shell(away...) + " --majority-lost` to continue without them"
}

// forceNewCluster has this node form a new group, which the other survivors join.
func (s *member) forceNewCluster(ctx context.Context, lost []string, by string) error {
	var removals []model.Removal
	all := s.knownNodes()
	for _, name := range lost {
		i := slices.IndexFunc(all, func(n admin.Member) bool { return n.Name == name })
		if i < 0 || name == s.cfg.Node.Name {
			return admin.Usage("%q is not one of the other nodes; see `resilver node list`", name)
		}
		removals = append(removals, model.Removal{Node: name, By: by, Address: s.gossipAddress(all[i])})
	}
	survives := func(n admin.Member) bool { return !n.Arbiter && !slices.Contains(lost, n.Name) }
	if !slices.ContainsFunc(all, survives) {
		return &admin.Error{Code: admin.CodeRefused, Message: "only arbiters would be left, and they have no data: " +
			"start a server or restore the network; if all servers are lost, restore a backup and run `resilver setup` for a new cluster"}
	}

	if err := s.raft.ForceNewCluster(ctx, removals, s.newGossipKey()); err != nil && ctx.Err() == nil {
		return &admin.Error{Code: admin.CodeRefused, Message: err.Error()}
	} else if err != nil {
		return err
	}
	return nil
}

// votersMissingForQuorum are the voters that are away, where those that are left without a node would be
// no majority.
func votersMissingForQuorum(all []admin.Member, without string) (away []string) {
	alive := 0
	for _, n := range all {
		switch {
		case !n.Voter || n.Name == without:
		case n.Alive:
			alive++
		default:
			away = append(away, n.Name)
		}
	}
	if alive > len(away) {
		return nil
	}
	return away
}

// gossipAddress is that of a node, by which the others have it in cluster.join.
func (s *member) gossipAddress(n admin.Member) string {
	for _, m := range s.gossip.Members() {
		if m.Name == n.Name {
			return s.gossip.Seed(m.GossipAddress)
		}
	}
	host, _, err := net.SplitHostPort(n.Address)
	if err != nil {
		return ""
	}
	return s.gossip.Seed(net.JoinHostPort(host, strconv.Itoa(s.cfg.Cluster.GossipPort)))
}

// removeAndRotateGossipKey commits a removal with a new gossip key; one of no node changes the key
// alone.
func (s *member) removeAndRotateGossipKey(ctx context.Context, r model.Removal) error {
	return s.raft.Remove(ctx, r, s.newGossipKey())
}

// newGossipKey is empty where gossip is in plain text, which stays so.
func (s *member) newGossipKey() string {
	switch {
	case s.cfg.Cluster.GossipKeyFile == "":
		return ""
	case s.opts.Secret != nil:
		return s.opts.Secret.Seal(gossip.NewKey())
	}
	return gossip.NewKey()
}

// gossipKeyFile holds, in state_dir, the key that came after that of the configuration.
const gossipKeyFile = "gossip.key"

// GossipKey names the file with the key in force, or the one that is about to be: no
// secret goes over the admin socket.
func (s *member) GossipKey(ctx context.Context, r admin.KeyRequest, by string) (admin.KeyResponse, error) {
	if s.cfg.Cluster.GossipKeyFile == "" {
		return admin.KeyResponse{}, admin.Usage("gossip is not encrypted: set cluster.gossip_key_file on every node")
	}
	if r.New {
		if err := s.rotateGossipKeyAndWait(ctx, by); err != nil {
			return admin.KeyResponse{}, err
		}
	}
	key := s.latestGossipKey()
	if key == "" {
		return admin.KeyResponse{File: s.cfg.Cluster.GossipKeyFile}, nil
	}
	path := filepath.Join(s.cfg.StateDir, gossipKeyFile)
	return admin.KeyResponse{File: path}, statedir.Save(path, []byte(key))
}

// keyRotationTimeout is for the leader, which first asks every member whether it knows of keys.
const keyRotationTimeout = 12 * time.Second

func (s *member) rotateGossipKeyAndWait(ctx context.Context, by string) error {
	before := s.latestGossipKey()
	if err := s.removeAndRotateGossipKey(ctx, model.Removal{By: by}); err != nil {
		return err
	}
	return retry.Until(ctx, keyRotationTimeout, keyRotationTimeout/60, func() (bool, error) {
		if s.latestGossipKey() == before {
			return false, errKeyRotationDeferred
		}
		return true, nil
	})
}

var errKeyRotationDeferred = errors.New("the key will be rotated once no sidecar runs an older release: see `resilver node list`")

// latestGossipKey is the newest that the cluster has agreed on; empty where that of the file is
// in force.
func (s *member) latestGossipKey() string {
	changes := s.raft.GossipKeys()
	if len(changes) == 0 {
		return ""
	}
	return changes[len(changes)-1].Key
}
