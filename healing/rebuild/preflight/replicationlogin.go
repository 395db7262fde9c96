package preflight

import (
	"context"
	"errors"
	"strings"
	"sync"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// LoginCheck prepares a test of this node's replication login. The function that it returns logs in to one candidate
// for the primary role. [Options.ReplicationLoginCheck] is a LoginCheck.
type LoginCheck func(ctx context.Context, self state.Observation, view state.View) func(candidate *model.PeerState) model.LoginResult

// ReplicationLoginCheck returns a function that tests this node's replication login on a candidate for the primary
// role. The function chooses accounts as [Options.NextSource] does. It may be called concurrently until ctx is
// cancelled.
//
// The function repeats even logins that have failed before, which can block the host. So it is meant for an
// operator's request, and a loop must use [LoginLimiter].
func (o *Options) ReplicationLoginCheck(
	ctx context.Context, self state.Observation, view state.View,
) func(candidate *model.PeerState) model.LoginResult {
	return o.loginCheck(ctx, self, view, func(*model.PeerState) mysqld.LoginTester { return o.Server })
}

// loginCheck returns a function that tests whether this node could log in to a candidate for replication, if that
// candidate became the primary. testerFor chooses how the logins to each candidate are made. If mysqld may be in
// another network namespace than the sidecar, no login is made, and every result is "untested".
func (o *Options) loginCheck(
	ctx context.Context, self state.Observation, view state.View, testerFor func(*model.PeerState) mysqld.LoginTester,
) func(candidate *model.PeerState) model.LoginResult {
	if o.MayBeInOtherNetNamespace(ctx, self, false) {
		return func(*model.PeerState) model.LoginResult {
			return model.LoginResult{
				Outcome: model.LoginUntested,
				Reason:  "mysqld may be in a different network namespace from the sidecar",
			}
		}
	}

	memoized := o.withMemoizedAccounts(ctx)
	return func(candidate *model.PeerState) model.LoginResult {
		return memoized.testReplicationLogin(ctx, self, candidate, view, testerFor(candidate))
	}
}

// withMemoizedAccounts returns a copy of the options that asks each server for its replication account only once, and
// then reuses the answer. This saves queries, because a sidecar has only a few connections to its mysqld.
func (o *Options) withMemoizedAccounts(ctx context.Context) *Options {
	memoized := *o
	memoized.Server = cachedSourceServer{
		Server: o.Server,
		source: sync.OnceValues(func() (mysql.SourceConfig, error) { return o.Server.SourceConfig(ctx) }),
	}

	var fetchers sync.Map // by node
	memoized.FetchAccount = func(ctx context.Context, node string) (model.ReplicationAccount, error) {
		fetchOnce := sync.OnceValues(func() (model.ReplicationAccount, error) { return o.FetchAccount(ctx, node) })
		fetch, _ := fetchers.LoadOrStore(node, fetchOnce)
		return fetch.(func() (model.ReplicationAccount, error))()
	}
	return &memoized
}

// cachedSourceServer is a server whose source configuration is read only once.
type cachedSourceServer struct {
	mysqld.Server
	source func() (mysql.SourceConfig, error)
}

func (s cachedSourceServer) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return s.source()
}

// testReplicationLogin tries the available replication accounts on a candidate for the primary role, and returns the
// best outcome among those logins.
func (o *Options) testReplicationLogin(
	ctx context.Context, self state.Observation, candidate *model.PeerState, view state.View, tester mysqld.LoginTester,
) model.LoginResult {
	recorder := &recordingLoginTester{tester: tester}
	_, err := o.nextSource(ctx, self, candidate, view, o.removedSettings(), recorder)

	_, lacksCertificate := errors.AsType[*noCertificateError](err)

	// One accepted account is enough, and one that might be accepted is no cause for alarm.
	bestFirst := []model.LoginOutcome{model.LoginOK, model.LoginUntested, model.LoginUnreachable, model.LoginRefused}
	for _, outcome := range bestFirst {
		for _, login := range recorder.logins {
			if login.Outcome == outcome {
				login.NoCertificate = lacksCertificate && outcome == model.LoginRefused
				return login
			}
		}
	}
	return model.LoginResult{Outcome: model.LoginUntested, Reason: oneLine(err)}
}

// recordingLoginTester wraps a mysqld.LoginTester, and records the outcome of each login.
type recordingLoginTester struct {
	tester mysqld.LoginTester
	logins []model.LoginResult
}

func (r *recordingLoginTester) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	err := r.tester.TryLogin(ctx, source)
	r.record(ctx, source, err)
	return err
}

func (r *recordingLoginTester) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	offers, err := r.tester.OffersTLS(ctx, source)
	if err != nil {
		r.record(ctx, source, err)
	}
	return offers, err
}

// record classifies the result of one login, and appends it to r.logins. It ignores a login that has failed without a
// password.
func (r *recordingLoginTester) record(ctx context.Context, source mysql.SourceConfig, err error) {
	login := model.LoginResult{Outcome: model.LoginUntested, User: source.User, Reason: oneLine(err)}
	switch {
	case err == nil:
		login.Outcome = model.LoginOK
	case source.Password.IsZero(): // the failure proves nothing, because mysqld may have a password that cannot be read
		return
	case errors.Is(err, mysql.ErrLoginRefused):
		login.Outcome = model.LoginRefused
	case ctx.Err() == nil && mysql.IsUnreachable(err) && !mysql.ServerResponded(err):
		// This excludes a server that has too many connections or is temporarily offline.
		login.Outcome = model.LoginUnreachable
	}
	r.logins = append(r.logins, login)
}

func oneLine(err error) string {
	if err == nil {
		return ""
	}
	return strings.ReplaceAll(err.Error(), "\n", "; ")
}
