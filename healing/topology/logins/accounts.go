package logins

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// accountVersionTimeout is short, because other logins to that server wait meanwhile.
const accountVersionTimeout = time.Second

// Accounts tells [mysqld.RefusedLogins] about the accounts and the role of another node's server.
type Accounts struct {
	Gossip Gossip
	Peers  interface {
		AccountVersion(ctx context.Context, node, user string) (model.AccountVersion, error)
	}
	Logger *slog.Logger
}

// Version asks the node whose server has that address about an account. The result is zero if there is no
// such node, or it does not answer.
func (a Accounts) Version(ctx context.Context, address, user string) model.AccountVersion {
	ctx, cancel := context.WithTimeout(ctx, accountVersionTimeout)
	defer cancel()

	nodes := nodesAt(a.Gossip.View(), address)
	if len(nodes) == 0 {
		return model.AccountVersion{}
	}

	version, err := a.Peers.AccountVersion(ctx, nodes[0], user)
	if err != nil {
		a.Logger.Debug("cannot tell whether a refused account has changed", "node", nodes[0], "error", err)
		return model.AccountVersion{}
	}
	return version
}

// IsPrimary reports whether the server at address is the recorded primary.
func (a Accounts) IsPrimary(address string) bool {
	view := a.Gossip.View()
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
