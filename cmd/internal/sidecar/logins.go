package sidecar

import (
	"context"
	"errors"

	"resilver/healing/node/mysqld"
	"resilver/healing/topology/logins"
	"resilver/watchdog/model"
)

// buildRefusedLogins builds the record of refused test logins, which all components share.
func (s *Sidecar) buildRefusedLogins() error {
	remote := logins.Accounts{Gossip: s.gossip, Peers: s.peerPort.Client(), Logger: s.opts.Logger}
	s.refusedLogins = &mysqld.RefusedLogins{
		Tester:    mysqld.LiveServer{Server: s.server},
		Version:   remote.Version,
		IsPrimary: remote.IsPrimary,
	}
	return nil
}

// buildLogins builds the component that tests this node's replication login on the other nodes.
func (s *Sidecar) buildLogins() error {
	s.logins = &logins.Tester{
		Server:         s.server,
		Gossip:         s.gossip,
		Peers:          s.peerPort.Client(),
		QuickPeers:     s.replicationPeers(),
		Refused:        s.refusedLogins,
		ManualCheck:    logins.Check(s.healer.ManualLoginCheck()),
		RepeatedCheck:  logins.Check(s.healer.RepeatedLoginCheck()),
		AdvertisedHost: s.advertisedHost(),
		MaxReportAge:   s.maxReportAge(),
		Logger:         s.opts.Logger,
	}
	return nil
}

func (s *Sidecar) limitedServer() mysqld.LimitedServer {
	return mysqld.LimitedServer{LiveServer: mysqld.LiveServer{Server: s.server}, Logins: s.refusedLogins}
}

// handleAccountVersion answers a sidecar whose login the local server has refused.
func (s *Sidecar) handleAccountVersion(ctx context.Context, user string) (model.AccountVersion, error) {
	obs := s.server.Observe(ctx)
	if !obs.Reachable {
		return model.AccountVersion{}, errors.New("mysqld is unreachable")
	}
	digest, err := s.server.AccountDigest(ctx, user)
	return model.AccountVersion{Run: obs.Run(), Digest: digest}, err
}

// handleLoginTest tests whether this node could replicate from the caller's server.
func (s *Sidecar) handleLoginTest(ctx context.Context, caller string) (*model.LoginResult, error) {
	return s.logins.TestTo(ctx, caller)[caller], nil
}
