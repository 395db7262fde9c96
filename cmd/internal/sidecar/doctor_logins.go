package sidecar

import (
	"context"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

const (
	// loginTimeout limits the test logins of one node. It is well below the timeout of a peer request.
	loginTimeout = 12 * time.Second
	// peerLoginsTimeout limits the test logins of all other nodes to this node's server.
	peerLoginsTimeout = 30 * time.Second
)

// testLoginsWithPeers tests the replication login in both directions between this node and each peer that has
// responded, and stores the results in peers. The peers test their logins to this node one at a time. That is because
// each test makes this sidecar probe the local server, and the sidecar has only a few connections to it.
func (s *Sidecar) testLoginsWithPeers(ctx context.Context, peers []doctor.Peer) {
	var nodes []string
	for _, p := range peers {
		if !p.Arbiter && (p.Response != nil || p.OlderRelease) {
			nodes = append(nodes, p.Node)
		}
	}
	outgoing := s.testLoginsTo(ctx, nodes...)

	ctx, cancel := context.WithTimeout(ctx, peerLoginsTimeout)
	defer cancel()
	for i, p := range peers {
		peers[i].Login = outgoing[p.Node]
		if p.Response == nil || p.Arbiter {
			continue
		}

		incoming, err := s.peerPort.Client().CheckLogin(ctx, p.Node)
		if err != nil {
			incoming = &model.LoginResult{Outcome: model.LoginUntested, Reason: err.Error()}
		}
		peers[i].LoginHere = incoming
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
			expiring = append(expiring, doctor.ExpiringAccount{
				Name:        a.String(),
				Replication: replicates,
				At:          a.At,
				Fix:         a.NeverExpireSQL(),
			})
		}
	}
	return expiring
}

// handleLoginTest tests whether this node could replicate from the caller's server.
func (s *Sidecar) handleLoginTest(ctx context.Context, caller string) (*model.LoginResult, error) {
	return s.testLoginsTo(ctx, caller)[caller], nil
}

// testLoginsTo tests whether this node could log in to each given node's server to replicate from it, as it would after
// a failover to that node. It returns the results by node name. A node's result is nil if that node could not be
// promoted, or if its server or the local one is unreachable, which other checks report.
func (s *Sidecar) testLoginsTo(ctx context.Context, nodes ...string) map[string]*model.LoginResult {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	byNode := map[string]*model.LoginResult{}
	self := s.server.Observe(ctx)
	if !self.Reachable {
		return byNode
	}

	s.refusedLogins.Forget()
	logIn := s.manualLoginCheck(ctx, self, s.gossip.View())
	results := make([]*model.LoginResult, len(nodes))
	var tests sync.WaitGroup
	for i, node := range nodes {
		tests.Go(func() { results[i] = s.testLoginTo(ctx, node, logIn) })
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
func (s *Sidecar) testLoginTo(
	ctx context.Context, node string, logIn func(*model.PeerState) model.LoginResult,
) *model.LoginResult {
	candidate, err := s.peerPort.Client().State(ctx, node)
	if err != nil {
		return &model.LoginResult{Outcome: model.LoginUntested, Reason: err.Error()}
	}
	if !canBePrimary(candidate, s.roleOf(node).Role) {
		return nil
	}

	address := candidate.Observation.Address
	if isLoopback(hostOf(address)) && !isLoopback(s.advertisedHost()) { // this node's own server would answer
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

// debianLoginFindings tests, for `resilver doctor`, whether the maintenance account of Debian's MySQL packages can log
// in with the password in debian.cnf. It returns nothing if the host has no such login.
func (s *Sidecar) debianLoginFindings(ctx context.Context, flavor string) (found doctor.Findings) {
	if s.opts.DebianConfig == "" {
		return nil
	}
	login, err := mysql.ReadMaintenanceLogin(s.opts.DebianConfig, s.cfg.MySQL.Socket)
	if err == nil && login.IsZero() {
		return nil
	}

	if err == nil {
		err = s.server.CheckMaintenanceLogin(ctx, login)
	}
	found.CheckMaintenanceLogin(doctor.MaintenanceLogin{
		Node:   s.cfg.Node.Name,
		Flavor: flavor,
		File:   s.opts.DebianConfig,
		Socket: s.cfg.MySQL.Socket,
		Err:    err,
	})
	return found
}
