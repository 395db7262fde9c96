// Package logins tests whether this node could log in to another node's server to replicate from it. It changes no
// server, and its caller supplies the login itself.
//
//	tester.go      the tests of `resilver doctor` (start here)
//	candidates.go  the periodic tests by which a failover ranks its candidates
//	accounts.go    tells when a refused login is worth repeating
package logins

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Check prepares a test of this node's replication login. The function that it returns logs in to one node's server.
type Check func(ctx context.Context, self state.Observation, view state.View) func(*model.PeerState) model.LoginResult

// Gossip gives this node's view of the cluster.
type Gossip interface{ View() state.View }

// PeerStates asks another sidecar for its state.
type PeerStates interface {
	State(ctx context.Context, node string) (model.PeerState, error)
}

// Tester tests whether this node could replicate from other nodes. All its fields are required.
type Tester struct {
	Server *mysql.Server
	Gossip Gossip
	Peers  interface {
		PeerStates
		CheckLogin(ctx context.Context, node string) (*model.LoginResult, error)
	}
	// QuickPeers omits the description of a node's data, which is too slow for periodic requests.
	QuickPeers PeerStates
	Refused    *mysqld.RefusedLogins
	// ManualCheck always logs in. RepeatedCheck skips the logins that could block the host.
	ManualCheck, RepeatedCheck Check

	AdvertisedHost string
	MaxReportAge   time.Duration
	Logger         *slog.Logger
}

const (
	// loginTimeout limits the test logins of one node. It is well below the timeout of a peer request.
	loginTimeout = 12 * time.Second
	// peerLoginsTimeout limits the test logins of all other nodes to this node's server.
	peerLoginsTimeout = 30 * time.Second
)

// TestWithPeers tests the replication login in both directions between this node and each peer that has
// responded, and stores the results in peers. The peers test their logins to this node one at a time. That is because
// each test makes this sidecar probe the local server, and the sidecar has only a few connections to it.
func (t *Tester) TestWithPeers(ctx context.Context, peers []doctor.Peer) {
	var nodes []string
	for _, p := range peers {
		if !p.Arbiter && p.Response != nil {
			nodes = append(nodes, p.Node)
		}
	}
	outgoing := t.TestTo(ctx, nodes...)

	ctx, cancel := context.WithTimeout(ctx, peerLoginsTimeout)
	defer cancel()
	for i, p := range peers {
		peers[i].Login = outgoing[p.Node]
		if p.Response == nil || p.Arbiter {
			continue
		}

		incoming, err := t.Peers.CheckLogin(ctx, p.Node)
		if err != nil {
			incoming = &model.LoginResult{Outcome: model.LoginUntested, Reason: err.Error()}
		}
		peers[i].LoginHere = incoming
	}
}

// TestTo tests whether this node could log in to each given node's server to replicate from it, as it would after
// a failover to that node. It returns the results by node name. A node's result is nil if that node could not be
// promoted, or if its server or the local one is unreachable, which other checks report.
func (t *Tester) TestTo(ctx context.Context, nodes ...string) map[string]*model.LoginResult {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	byNode := map[string]*model.LoginResult{}
	self := t.Server.Observe(ctx)
	if !self.Reachable {
		return byNode
	}

	t.Refused.Forget()
	logIn := t.ManualCheck(ctx, self, t.Gossip.View())
	results := make([]*model.LoginResult, len(nodes))
	var tests sync.WaitGroup
	for i, node := range nodes {
		tests.Go(func() { results[i] = t.testLoginTo(ctx, node, logIn) })
	}
	tests.Wait()

	for i, node := range nodes {
		byNode[node] = results[i]
	}
	return byNode
}

// testLoginTo tests the replication login to one node, by passing that node's current state to logIn. It returns nil if
// the node could not be promoted. The outcome is "untested" if the state cannot be fetched, or if the node's address
// would lead to the local server.
func (t *Tester) testLoginTo(
	ctx context.Context, node string, logIn func(*model.PeerState) model.LoginResult,
) *model.LoginResult {
	candidate, err := t.Peers.State(ctx, node)
	if err != nil {
		return &model.LoginResult{Outcome: model.LoginUntested, Reason: err.Error()}
	}
	if !canBePrimary(candidate, state.RoleOf(t.Gossip.View(), node, t.MaxReportAge).Role) {
		return nil
	}

	address := candidate.Observation.Address
	if model.IsLocalOnly(address, t.AdvertisedHost) { // this node's own server would answer
		return &model.LoginResult{
			Outcome: model.LoginUntested,
			Reason:  node + " reports the loopback address " + address + " as its own",
		}
	}
	return new(logIn(&candidate))
}

// canBePrimary reports whether a node is the primary or could be promoted. That excludes an empty server, which has no
// accounts yet, and a server whose data is being replaced.
func canBePrimary(node model.PeerState, role state.Role) bool {
	obs := node.Observation
	hasData := role == state.RolePrimary || len(obs.Sources) > 0
	isRebuilding := node.Report.Progress.ChangesServer()
	return obs.Reachable && obs.LogBin && hasData && !isRebuilding
}
