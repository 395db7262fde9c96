package sidecar

import (
	"context"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	loginTimeout      = 12 * time.Second // of one node's logins, well within the time for a peer's answer
	peerLoginsTimeout = 30 * time.Second // of all other nodes' at this one's server
)

// testLoginsWithPeers has this node log in at the servers of the peers that have answered, and them at
// this one's. They take turns: each asks this server, which has few sessions, for its state.
func (s *Sidecar) testLoginsWithPeers(ctx context.Context, peers []doctor.Peer) {
	var nodes []string
	for _, p := range peers {
		if !p.Arbiter && (p.Response != nil || p.OlderRelease) {
			nodes = append(nodes, p.Node)
		}
	}
	own := s.testLoginsTo(ctx, nodes...)
	ctx, cancel := context.WithTimeout(ctx, peerLoginsTimeout)
	defer cancel()
	for i, p := range peers {
		if peers[i].Login = own[p.Node]; p.Response == nil || p.Arbiter {
			continue
		}
		var err error
		if peers[i].LoginHere, err = s.peerPort.Client().Login(ctx, p.Node); err != nil {
			peers[i].LoginHere = &model.LoginResult{Outcome: model.LoginUntested, Reason: err.Error()}
		}
	}
}

// expiringAccounts returns the accounts on this node's server that the sidecar or replication needs, and whose
// passwords will expire.
func (s *Sidecar) expiringAccounts(ctx context.Context, server state.Observation) []doctor.ExpiringAccount {
	if !server.Reachable {
		return nil
	}

	replication := []string{s.cfg.MySQL.Replication.User}
	if source := server.Source(); source != nil {
		replication = append(replication, source.User)
	}
	accounts, err := s.server.PasswordExpiries(ctx, append(replication, s.cfg.MySQL.User)...)
	if err != nil {
		s.opts.Logger.Debug("cannot read when passwords expire", "error", err)
	}

	var expiring []doctor.ExpiringAccount
	for _, a := range accounts {
		replicates := slices.Contains(replication, a.User)
		sidecarUsesIt := a.Host == "localhost" && s.cfg.MySQL.PasswordFile != ""
		if !a.At.IsZero() && (replicates || sidecarUsesIt) {
			expiring = append(expiring, doctor.ExpiringAccount{Name: a.String(), Replication: replicates, At: a.At, Fix: a.NeverExpireSQL()})
		}
	}
	return expiring
}

// handleLoginTest logs in at the server of the node that asks.
func (s *Sidecar) handleLoginTest(ctx context.Context, caller string) (*model.LoginResult, error) {
	return s.testLoginsTo(ctx, caller)[caller], nil
}

// testLoginsTo logs in at the nodes' servers as this one's would after a failover to each. Left out is
// where one of the two does not answer, which other checks say, and whom nobody would promote.
func (s *Sidecar) testLoginsTo(ctx context.Context, nodes ...string) map[string]*model.LoginResult {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	out, self := map[string]*model.LoginResult{}, s.server.Observe(ctx)
	if !self.Reachable {
		return out
	}
	try := s.manualLoginCheck(ctx, self, s.gossip.View())
	logins := make([]*model.LoginResult, len(nodes))
	var all sync.WaitGroup
	for i, node := range nodes {
		all.Go(func() {
			next, err := s.peerPort.Client().State(ctx, node)
			switch address := next.Observation.Address; {
			case err != nil:
				logins[i] = &model.LoginResult{Outcome: model.LoginUntested, Reason: err.Error()}
			case !canBePrimary(next, s.roleOf(node).Role):
			case isLoopback(hostOf(address)) && !isLoopback(s.advertisedHost()): // this node's own server would answer
				logins[i] = &model.LoginResult{Outcome: model.LoginUntested, Reason: node + " reports the loopback address " + address + " as its own"}
			default:
				logins[i] = new(try(&next))
			}
		})
	}
	all.Wait()
	for i, node := range nodes {
		out[node] = logins[i]
	}
	return out
}

// canBePrimary says that a server is the primary or could be made that: not an empty one, which has
// no accounts yet, nor one whose data are being replaced.
func canBePrimary(n model.PeerState, role state.Role) bool {
	obs, rebuild := n.Observation, n.Report.Progress
	return obs.Reachable && obs.LogBin && (role == state.RolePrimary || len(obs.Sources) > 0) && (rebuild == nil || rebuild.IsDrill())
}
