package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	"resilver/config/quote"

	"github.com/hashicorp/raft"
)

const (
	joinRetryInterval = time.Second
	// membershipCheckInterval is how often a member looks whether it still is one.
	membershipCheckInterval = 5 * time.Second
	// singleNodeBootstrapDelay is longer than others take to look again for a node that was away.
	singleNodeBootstrapDelay = 40 * time.Second
	// rejoinAfter is without a leader how long a member asks whether it still is one.
	rejoinAfter = 30 * time.Second
)

// runJoinLoop brings this node into the group: by asking its leader where a live member
// has a group, else by forming one with all nodes of the list.
func (n *Node) runJoinLoop(ctx context.Context, inst *raftInstance) {
	said := ""
	var nextAll time.Time // gossip in plain text may show a member that has removed this node as alive
	for pause := joinRetryInterval; sleep(ctx, pause); {
		if err := inst.store.restoreBallast(); err != nil {
			n.log.Debug("cannot reserve disk space for the Raft log", "err", err)
		}
		if err := n.removed.save(); err != nil {
			n.log.Warn("cannot write to the state directory", "err", err)
		}
		if inst.isConfiguredMember() && time.Since(inst.lastLeaderContact()) < rejoinAfter {
			pause = membershipCheckInterval
			all := time.Now().After(nextAll) || !n.migrated.Load()
			if said := n.surveyMembers(ctx, inst, !all); all {
				n.outdated.setAwaited(said)
				nextAll = time.Now().Add(recordSyncInterval)
			}
			continue
		}
		pause = joinRetryInterval
		why := n.joinOrBootstrap(ctx, inst)
		if why != nil && quote.Changed(&said, why.Error()) {
			n.log.Info("not connected to a Raft cluster", "reason", said)
		}
	}
}

// isConfiguredMember says that this node's own copy of the configuration names it.
func (i *raftInstance) isConfiguredMember() bool {
	id, _ := splitAddress(i.layer.address)
	return slices.ContainsFunc(i.servers(), func(s raft.Server) bool { return s.ID == id })
}

// joinOrBootstrap makes one try to join or to form, and says why it did not.
func (n *Node) joinOrBootstrap(ctx context.Context, inst *raftInstance) error {
	members, before := n.opts.Members(), inst.candidates
	inst.candidates = bootstrapCandidates{}
	self := n.status(inst)
	answers := map[string]*nodeStatus{n.opts.Name: self}
	var silent []string
	if !slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.Name != n.opts.Name }) {
		n.pollJoinAddresses(ctx, members)
	}
	for _, m := range members {
		if !m.Alive || m.Name == n.opts.Name {
			continue
		}
		if s, err := n.fetchStatus(ctx, m.PeerAddress); err == nil && s != nil && s.Name == m.Name {
			answers[m.Name] = s
		} else {
			silent = append(silent, m.Name)
		}
	}
	for name, s := range answers {
		if name != n.opts.Name && !s.Empty {
			return n.requestJoin(ctx, s)
		}
	}
	if !self.Empty {
		return errors.New("local Raft state exists, but no reachable node belongs to a Raft cluster")
	}
	means, missing := resolveJoinList(n.opts.Join, members, n.newJoinMatcher(ctx))
	n.resolvedJoin.Store(&means)
	self.ResolvedJoin = means
	switch {
	case missing != nil:
		return missing
	case len(silent) > 0:
		return fmt.Errorf("no response from %v", silent)
	}
	config, agreed, err := initialConfiguration(n.opts.Name, answers)
	if err != nil {
		return err
	}
	if inst.candidates = before; before.servers != fmt.Sprint(config.Servers) {
		inst.candidates = bootstrapCandidates{fmt.Sprint(config.Servers), time.Now()}
	}
	switch since := time.Since(inst.candidates.since); {
	case len(config.Servers) == 1 && since < singleNodeBootstrapDelay:
		return errors.New("cluster.join lists only the local node: waiting in case other nodes contact it")
	case !agreed && since < stableAfter:
		return errors.New("cluster.join differs between nodes: waiting for nodes that only some of them may list")
	}
	if first := nameOf(config.Servers[0].ID); first != n.opts.Name {
		return fmt.Errorf("waiting for %s to bootstrap the Raft cluster", first)
	}
	if err := inst.await(ctx, inst.raft.BootstrapCluster(config)); err != nil {
		return fmt.Errorf("bootstrap the Raft cluster: %w", err)
	}
	n.log.Info("bootstrapped the Raft cluster", "members", len(config.Servers))
	return nil
}

// pollJoinAddresses learns the gossip key from whoever answers at the addresses of the join
// list, where gossip finds nobody: it may have changed since this node got its own.
func (n *Node) pollJoinAddresses(ctx context.Context, members []Member) {
	i := slices.IndexFunc(members, func(m Member) bool { return m.Name == n.opts.Name })
	if i < 0 {
		return
	}
	port := func(address string) int {
		_, text, _ := net.SplitHostPort(address)
		number, _ := strconv.Atoi(text)
		return number
	}
	beside := port(n.opts.PeerAddress) - port(members[i].GossipAddress) // the same on every node
	for _, entry := range n.opts.Join {
		host, _, err := net.SplitHostPort(entry)
		peer := net.JoinHostPort(host, strconv.Itoa(port(entry)+beside))
		if err == nil && peer != n.opts.PeerAddress {
			_, _ = n.fetchStatus(ctx, peer)
		}
	}
}

// requestJoin asks the leader that a member names, or the member itself, for
// membership.
func (n *Node) requestJoin(ctx context.Context, s *nodeStatus) error {
	peer := s.Leader
	if peer == "" {
		peer = s.PeerAddress
	}
	r, err := n.callPeer(ctx, peer, rpcRequest{Method: methodJoin, Join: &joinRequest{string(n.id), n.opts.PeerAddress}})
	switch {
	case err != nil:
		return err
	case r.NotLeader:
		return errors.New("the cluster has no Raft leader")
	case r.Error != "":
		return fmt.Errorf("the Raft leader refused the join request: %s", r.Error)
	}
	return nil
}

// newJoinMatcher tells whether an entry of the join list means a gossip address.
func (n *Node) newJoinMatcher(ctx context.Context) func(entry, address string) bool {
	known := map[string][]string{}
	return func(entry, address string) bool {
		if entry == address {
			return true
		}
		host, port, err := net.SplitHostPort(entry)
		if err != nil || net.ParseIP(host) != nil {
			return false
		}
		if _, ok := known[host]; !ok {
			ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
			known[host], _ = n.opts.lookupHost(ctx, host)
			cancel()
		}
		return slices.ContainsFunc(known[host], func(ip string) bool { return net.JoinHostPort(ip, port) == address })
	}
}

// resolveJoinList are the live members that a join list names, sorted; an error where one is not there.
func resolveJoinList(join []string, members []Member, matches func(entry, address string) bool) ([]string, error) {
	var names []string
	for _, entry := range join {
		i := slices.IndexFunc(members, func(m Member) bool { return m.Alive && matches(entry, m.GossipAddress) })
		if i < 0 {
			return nil, fmt.Errorf("no sidecar is reachable at %s yet", entry)
		}
		names = append(names, members[i].Name)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// bootstrapCandidates is who was in touch, and since when nobody came or went.
type bootstrapCandidates struct {
	servers string
	since   time.Time
}

// initialConfiguration is the first configuration of a new group, the same on every node that computes
// it, or why there is none: all live members are in it, each is empty, and each finds
// everybody whom its own join list names. Agreed says that every list names all of them;
// else there may be others, whom this node does not know yet.
func initialConfiguration(self string, answers map[string]*nodeStatus) (config raft.Configuration, agreed bool, err error) {
	var none raft.Configuration
	mine, names := answers[self], slices.Sorted(maps.Keys(answers))
	agreed = true
	for _, name := range names {
		s := answers[name]
		switch {
		case s.Cluster != mine.Cluster:
			return none, false, fmt.Errorf("%s belongs to cluster %s", name, s.Cluster)
		case nameOf(raft.ServerID(s.RaftID)) != name:
			return none, false, fmt.Errorf("%s identifies itself as %s", name, s.RaftID)
		case s.ProtocolVersion < protocolLastLegacy: // which does not say whom it finds
			return none, false, fmt.Errorf("the sidecar on %s runs an older release: upgrade it first", name)
		case len(s.ResolvedJoin) == 0:
			return none, false, fmt.Errorf("%s cannot reach every node in its cluster.join yet: %v", name, s.Join)
		}
		agreed = agreed && slices.Equal(s.ResolvedJoin, names)
		id := raft.ServerID(s.RaftID)
		config.Servers = append(config.Servers, raft.Server{ID: id, Address: addressOf(id, s.PeerAddress)})
	}
	slices.SortFunc(config.Servers, func(a, b raft.Server) int { return cmp.Compare(a.ID, b.ID) })
	for i := targetVoterCount(len(config.Servers)); i < len(config.Servers); i++ {
		config.Servers[i].Suffrage = raft.Nonvoter
	}
	return config, agreed, nil
}
