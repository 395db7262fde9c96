package preflight

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// LoginCheck is the type of [Options.ReplicationLoginCheck].
type LoginCheck func(ctx context.Context, self state.Observation, v state.View) func(next *model.PeerState) model.LoginResult

// ReplicationLoginCheck returns what logs in at another node's server as this one's would if that became the
// primary, by the choice of NextSource. It may be called side by side until ctx ends. No login is
// spared: it is for an operator's question, not for a loop.
func (o *Options) ReplicationLoginCheck(ctx context.Context, self state.Observation, v state.View) func(next *model.PeerState) model.LoginResult {
	return o.loginCheck(ctx, self, v, func(*model.PeerState) loginTester { return o.Server })
}

func (o *Options) loginCheck(
	ctx context.Context, self state.Observation, v state.View, testerFor func(*model.PeerState) loginTester,
) func(next *model.PeerState) model.LoginResult {
	if o.OtherNetwork(ctx, self, false) {
		return func(*model.PeerState) model.LoginResult {
			return model.LoginResult{Outcome: model.LoginUntested, Reason: "mysqld may be in a different network namespace from the sidecar"}
		}
	}
	// Each server is asked once for all of them: its sidecar has few sessions there.
	once := *o
	once.Server = cachedSourceServer{o.Server, sync.OnceValues(func() (mysql.SourceConfig, error) { return o.Server.SourceConfig(ctx) })}
	var accounts sync.Map
	once.Account = func(ctx context.Context, node string) (model.ReplicationAccount, error) {
		ask, _ := accounts.LoadOrStore(node, sync.OnceValues(func() (model.ReplicationAccount, error) { return o.Account(ctx, node) }))
		return ask.(func() (model.ReplicationAccount, error))()
	}
	return func(next *model.PeerState) model.LoginResult {
		return once.testReplicationLogin(ctx, self, next, v, testerFor(next))
	}
}

// cachedSourceServer is a server whose source configuration stands.
type cachedSourceServer struct {
	mysqld.Server
	source func() (mysql.SourceConfig, error)
}

func (s cachedSourceServer) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return s.source()
}

func (o *Options) testReplicationLogin(ctx context.Context, self state.Observation, next *model.PeerState, v state.View, tester loginTester) model.LoginResult {
	by := &recordingLoginTester{tester: tester}
	_, err := o.nextSource(ctx, self, next, v, by)
	// One account that is let in will do, and one that may be is no cause for alarm.
	for _, outcome := range []model.LoginOutcome{model.LoginOK, model.LoginUntested, model.LoginUnreachable, model.LoginRefused} {
		if i := slices.IndexFunc(by.logins, func(l model.LoginResult) bool { return l.Outcome == outcome }); i >= 0 {
			return by.logins[i]
		}
	}
	return model.LoginResult{Outcome: model.LoginUntested, Reason: oneLine(err)}
}

// recordingLoginTester is a caller that keeps what came of each login.
type recordingLoginTester struct {
	tester loginTester
	logins []model.LoginResult
}

func (n *recordingLoginTester) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	err := n.tester.TryLogin(ctx, source)
	n.record(ctx, source, err)
	return err
}

func (n *recordingLoginTester) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	offers, err := n.tester.OffersTLS(ctx, source)
	if err != nil {
		n.record(ctx, source, err)
	}
	return offers, err
}

func (n *recordingLoginTester) record(ctx context.Context, source mysql.SourceConfig, err error) {
	login := model.LoginResult{Outcome: model.LoginUntested, User: source.User, Reason: oneLine(err)}
	switch {
	case err == nil:
		login.Outcome = model.LoginOK
	case source.Password.IsZero(): // the server may have one that cannot be read
		return
	case errors.Is(err, mysql.ErrLoginRefused):
		login.Outcome = model.LoginRefused
	case ctx.Err() == nil && mysql.IsUnreachable(err) && !mysql.ServerResponded(err): // not one that is full, or closed for a while
		login.Outcome = model.LoginUnreachable
	}
	n.logins = append(n.logins, login)
}

func oneLine(err error) string {
	if err == nil {
		return ""
	}
	return strings.ReplaceAll(err.Error(), "\n", "; ")
}
