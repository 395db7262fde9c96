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

	"github.com/hashicorp/raft"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

const (
	// joinRetryInterval is the pause between attempts to join or bootstrap a cluster.
	joinRetryInterval = time.Second
	// membershipCheckInterval is how often a member checks that it has not been removed.
	membershipCheckInterval = 5 * time.Second
	// singleNodeBootstrapDelay is how long a node waits before it bootstraps a cluster on its own. It is longer than
	// other nodes take to contact a node again that was down.
	singleNodeBootstrapDelay = 40 * time.Second
	// rejoinAfter is how long a member goes without a leader before it asks to join again.
	rejoinAfter = 30 * time.Second
)

// runJoinLoop joins or bootstraps the cluster, and then keeps checking that this node is still a member, until ctx is
// cancelled. In each round it also saves the list of removed nodes, and recreates the ballast file (disk space reserved
// for the Raft log) if that was deleted on a full disk.
func (n *Node) runJoinLoop(ctx context.Context, inst *raftInstance) {
	lastLogged := ""
	var nextFullSurvey time.Time
	interval := joinRetryInterval
	for sleep(ctx, interval) {
		if err := inst.store.restoreBallast(); err != nil {
			n.log.Debug("cannot reserve disk space for the Raft log", "err", err)
		}
		if err := n.removed.save(); err != nil {
			n.log.Warn("cannot write to the state directory", "err", err)
		}

		if inst.isConfiguredMember() && time.Since(inst.lastLeaderContact()) < rejoinAfter {
			interval = membershipCheckInterval

			// Ask the members for their status, which reveals whether they have removed this node. A removal changes
			// the gossip encryption key, so to a removed node the others appear to be down. It is therefore usually
			// enough to ask the members that appear to be down. Unencrypted gossip has no key and still shows them as
			// alive, so occasionally all members are asked.
			surveyAll := time.Now().After(nextFullSurvey)
			n.surveyMembers(ctx, inst, !surveyAll)
			if surveyAll {
				nextFullSurvey = time.Now().Add(recordSyncInterval)
			}
			continue
		}

		interval = joinRetryInterval
		err := n.joinOrBootstrap(ctx, inst)
		if err != nil && quote.Changed(&lastLogged, err.Error()) {
			n.log.Info("not connected to a Raft cluster", "reason", lastLogged)
		}
	}
}

// bootstrapCandidates is the set of nodes that would form a new cluster, and since when that set has been unchanged.
type bootstrapCandidates struct {
	servers string // formatted, only for comparison
	since   time.Time
}

// joinOrBootstrap makes one attempt to become a member. If another live node has Raft state, it asks to join that
// node's cluster. Otherwise it bootstraps a cluster of all live nodes. The error says why neither has succeeded.
func (n *Node) joinOrBootstrap(ctx context.Context, inst *raftInstance) error {
	members := n.opts.Members()
	previous := inst.candidates
	// Bootstrapping may wait until the set of nodes has been unchanged for a while. An early return restarts that wait.
	inst.candidates = bootstrapCandidates{}

	self := n.status(inst)
	if !slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.Name != n.opts.Name }) {
		n.pollJoinAddresses(ctx, members)
	}
	statuses, unresponsive := n.fetchPeerStatuses(ctx, members)
	for _, status := range statuses {
		if !status.Empty {
			return n.requestJoin(ctx, status)
		}
	}
	if !self.Empty {
		return errors.New("local Raft state exists, but no reachable node belongs to a Raft cluster")
	}

	resolvedJoin, err := resolveJoinList(n.opts.Join, members, n.newJoinMatcher(ctx))
	n.resolvedJoin.Store(&resolvedJoin)
	if err != nil {
		return err
	}
	if len(unresponsive) > 0 {
		return fmt.Errorf("no response from %v", unresponsive)
	}

	self.ResolvedJoin = resolvedJoin
	statuses[n.opts.Name] = self
	config, joinListsAgree, err := initialConfiguration(n.opts.Name, statuses)
	if err != nil {
		return err
	}

	inst.candidates = previous
	if servers := fmt.Sprint(config.Servers); servers != previous.servers {
		inst.candidates = bootstrapCandidates{servers: servers, since: time.Now()}
	}
	return n.bootstrapIfReady(ctx, inst, config, joinListsAgree)
}

// fetchPeerStatuses asks every other live node for its status. It returns the statuses by node name, and the names
// of the nodes that gave none.
func (n *Node) fetchPeerStatuses(
	ctx context.Context, members []Member,
) (statuses map[string]*nodeStatus, unresponsive []string) {
	statuses = map[string]*nodeStatus{}
	for _, member := range members {
		if !member.Alive || member.Name == n.opts.Name {
			continue
		}
		status, err := n.fetchStatus(ctx, member.PeerAddress)
		if err == nil && status != nil && status.Name == member.Name {
			statuses[member.Name] = status
		} else {
			unresponsive = append(unresponsive, member.Name)
		}
	}
	return statuses, unresponsive
}

// bootstrapIfReady creates the Raft cluster with the servers in config. Only the first of those servers does so, and
// only once no further nodes are expected to appear. Otherwise the error says what this node is waiting for.
func (n *Node) bootstrapIfReady(
	ctx context.Context, inst *raftInstance, config raft.Configuration, joinListsAgree bool,
) error {
	unchangedFor := time.Since(inst.candidates.since)
	switch {
	case len(config.Servers) == 1 && unchangedFor < singleNodeBootstrapDelay:
		return errors.New("cluster.join lists only the local node: waiting in case other nodes contact it")
	case !joinListsAgree && unchangedFor < stableAfter:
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

// pollJoinAddresses learns the current gossip key from the hosts in the configuration key cluster.join. It requests
// each host's status, from which fetchStatus caches the gossip key. It is called when gossip finds no other node,
// because the cluster may have switched to a gossip key that this node lacks.
func (n *Node) pollJoinAddresses(ctx context.Context, members []Member) {
	self := slices.IndexFunc(members, func(m Member) bool { return m.Name == n.opts.Name })
	if self < 0 {
		return
	}

	// The join list has gossip addresses. The peer port differs from the gossip port by the same offset on every node.
	portOffset := portOf(n.opts.PeerAddress) - portOf(members[self].GossipAddress)
	for _, entry := range n.opts.Join {
		host, _, err := net.SplitHostPort(entry)
		if err != nil {
			continue
		}
		peerAddress := net.JoinHostPort(host, strconv.Itoa(portOf(entry)+portOffset))
		if peerAddress != n.opts.PeerAddress {
			_, _ = n.fetchStatus(ctx, peerAddress)
		}
	}
}

// portOf returns the port of a host:port address, or 0 if the address is malformed.
func portOf(address string) int {
	_, text, _ := net.SplitHostPort(address)
	port, _ := strconv.Atoi(text)
	return port
}

// requestJoin asks the member's leader to add this node to the cluster. If the member knows no leader, the request
// goes to the member itself.
func (n *Node) requestJoin(ctx context.Context, member *nodeStatus) error {
	target := cmp.Or(member.Leader, member.PeerAddress)
	join := &joinRequest{RaftID: string(n.id), PeerAddress: n.opts.PeerAddress}

	response, err := n.callPeer(ctx, target, rpcRequest{Method: methodJoin, Join: join})
	switch {
	case err != nil:
		return err
	case response.NotLeader:
		return errors.New("the cluster has no Raft leader")
	case response.Error != "":
		return fmt.Errorf("the Raft leader refused the join request: %s", response.Error)
	}
	return nil
}

// newJoinMatcher returns a function that reports whether an entry of the configuration key cluster.join refers to the
// given gossip address. That function resolves each host name at most once.
func (n *Node) newJoinMatcher(ctx context.Context) func(entry, address string) bool {
	ipsByHost := map[string][]string{}
	return func(entry, address string) bool {
		if entry == address {
			return true
		}
		host, port, err := net.SplitHostPort(entry)
		if err != nil || net.ParseIP(host) != nil {
			return false
		}

		if _, cached := ipsByHost[host]; !cached {
			ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
			ipsByHost[host], _ = n.opts.lookupHost(ctx, host)
			cancel()
		}
		return slices.ContainsFunc(ipsByHost[host], func(ip string) bool { return net.JoinHostPort(ip, port) == address })
	}
}

// resolveJoinList returns the sorted names of the nodes in a join list. It fails if an entry matches no live member.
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

// initialConfiguration returns the first Raft configuration of a new cluster. statuses must cover all live nodes,
// none of which has Raft state, so that every node computes the same result. It fails unless each node can reach
// all nodes in its own join list.
//
// joinListsAgree reports whether every join list names all of the nodes. If not, there may be further nodes that
// this one does not know yet.
func initialConfiguration(
	self string, statuses map[string]*nodeStatus,
) (config raft.Configuration, joinListsAgree bool, err error) {
	names := slices.Sorted(maps.Keys(statuses))
	joinListsAgree = true
	for _, name := range names {
		status := statuses[name]
		if err := checkBootstrapMember(name, status, statuses[self].Cluster); err != nil {
			return raft.Configuration{}, false, err
		}
		joinListsAgree = joinListsAgree && slices.Equal(status.ResolvedJoin, names)

		id := raft.ServerID(status.RaftID)
		config.Servers = append(config.Servers, raft.Server{ID: id, Address: addressOf(id, status.PeerAddress)})
	}

	slices.SortFunc(config.Servers, func(a, b raft.Server) int { return cmp.Compare(a.ID, b.ID) })
	for i := targetVoterCount(len(config.Servers)); i < len(config.Servers); i++ {
		config.Servers[i].Suffrage = raft.Nonvoter
	}
	return config, joinListsAgree, nil
}

// checkBootstrapMember returns an error if the named node cannot be one of the first members of the cluster.
func checkBootstrapMember(name string, status *nodeStatus, cluster string) error {
	switch {
	case status.Cluster != cluster:
		return fmt.Errorf("%s belongs to cluster %s", name, status.Cluster)
	case nameOf(raft.ServerID(status.RaftID)) != name:
		return fmt.Errorf("%s identifies itself as %s", name, status.RaftID)
	case status.ProtocolVersion < state.PreviousProtocol:
		return fmt.Errorf("the sidecar on %s runs an older release: upgrade it first", name)
	case len(status.ResolvedJoin) == 0:
		return fmt.Errorf("%s cannot reach every node in its cluster.join yet: %v", name, status.Join)
	}
	return nil
}
