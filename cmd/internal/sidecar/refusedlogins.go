package sidecar

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// accountVersionTimeout is short, because other logins to that server wait meanwhile.
const accountVersionTimeout = time.Second

// limitedServer is the live server, with test logins that do not repeat a refused one.
type limitedServer struct {
	mysqld.LiveServer
	logins *mysqld.RefusedLogins
}

func (s *Sidecar) limitedServer() limitedServer {
	return limitedServer{mysqld.LiveServer{Server: s.server}, &s.refusedLogins}
}

func (l limitedServer) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	return l.logins.TryLogin(ctx, source)
}

func (l limitedServer) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	return l.logins.OffersTLS(ctx, source)
}

// fetchAccountVersion asks the node whose server has that address about an account. The result is zero if there is no
// such node, or it does not answer.
func (s *Sidecar) fetchAccountVersion(ctx context.Context, address, user string) model.AccountVersion {
	ctx, cancel := context.WithTimeout(ctx, accountVersionTimeout)
	defer cancel()

	nodes := nodesAt(s.gossip.View(), address)
	if len(nodes) == 0 {
		return model.AccountVersion{}
	}

	version, err := s.peerPort.Client().AccountVersion(ctx, nodes[0], user)
	if err != nil {
		s.opts.Logger.Debug("cannot tell whether a refused account has changed", "node", nodes[0], "error", err)
		return model.AccountVersion{}
	}
	return version
}

func (s *Sidecar) isPrimaryAt(address string) bool {
	view := s.gossip.View()
	return view.Primary != nil && slices.Contains(nodesAt(view, address), view.Primary.Node)
}

// nodesAt returns the nodes whose server has that address.
func nodesAt(view state.View, address string) []string {
	nodes := view.NamesWhere(func(_ string, n state.NodeView) bool { return n.SQLAddress == address })
	if len(nodes) == 0 && view.Nodes[view.Self].SourceAddress == address { // replication uses another name for it
		source := view.Nodes[view.Self].SourceUUID
		nodes = view.NamesWhere(func(_ string, n state.NodeView) bool { return source != "" && n.ServerUUID == source })
	}
	return nodes
}

// handleAccountVersion answers a sidecar whose login the local server has refused.
func (s *Sidecar) handleAccountVersion(ctx context.Context, user string) (model.AccountVersion, error) {
	obs := s.server.Observe(ctx)
	if !obs.Reachable {
		return model.AccountVersion{}, errors.New("mysqld is unreachable")
	}
	digest, err := s.server.AccountDigest(ctx, user)
	return model.AccountVersion{ServerStart: obs.StartedAt, Digest: digest}, err
}
