package mysqld

import (
	"context"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strconv"
	"sync"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// LoginTester tests replication logins from the sidecar; see [mysql.TryLogin] and [mysql.OffersTLS].
type LoginTester interface {
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error)
}

// RefusedLogins is a [LoginTester] that does not repeat a refused login, because failed logins lock the account
// (FAILED_LOGIN_ATTEMPTS, max_password_errors). Time does not reset those counters, so any backoff would reach the
// limit in the end. A sidecar has one, which all its procedures share.
//
// A refused login is tried again with other credentials, when the account's version on that server has changed, when
// that server has become the primary, and after [RefusedLogins.Forget].
type RefusedLogins struct {
	Tester LoginTester
	// Version asks the sidecar of the server at address about an account. The result is zero if it does not answer.
	Version func(ctx context.Context, address, user string) model.AccountVersion
	// IsPrimary reports whether the server at address is the recorded primary.
	IsPrimary func(address string) bool

	servers sync.Map // a *loginHistory by address
}

// loginHistory is what the logins to one server have shown.
type loginHistory struct {
	turn      chan struct{} // holds a value during a login, and guards the other fields
	refusals  []refusal
	offersTLS *bool // the last answer
}

type refusal struct {
	source mysql.SourceConfig
	err    error
	// version was read before the login, so that it cannot include a fix that came too late for that. It is unknown for a
	// first refusal, because a login that succeeds should not wait for it.
	version   model.AccountVersion
	byPrimary bool
}

// matches ignores the settings that have no effect on a login.
func (r refusal) matches(source mysql.SourceConfig) bool {
	old := r.source
	return old.User == source.User && old.Password.Reveal() == source.Password.Reveal() && reflect.DeepEqual(old.SourceTLS, source.SourceTLS) &&
		old.Bind == source.Bind && old.GetSourcePublicKey == source.GetSourcePublicKey && old.PublicKeyPath == source.PublicKeyPath
}

// Forget allows every refused login once more. It is for an operator's command.
func (l *RefusedLogins) Forget() { l.servers.Clear() }

// TryLogin tests a login. If the server has refused it and nothing has changed since, it returns that refusal.
func (l *RefusedLogins) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	history, err := l.awaitTurn(ctx, source)
	if err != nil {
		return err
	}
	defer history.endTurn()

	version := l.dropOutdated(ctx, history, source)
	if i := slices.IndexFunc(history.refusals, func(r refusal) bool { return r.matches(source) }); i >= 0 {
		return fmt.Errorf("%w (not repeated until the account changes, or you run `resilver doctor` on this node)", history.refusals[i].err)
	}

	err = l.Tester.TryLogin(ctx, source)
	if mysql.LoginRejected(err) {
		history.refusals = append(history.refusals, refusal{source, err, version, l.IsPrimary(addressOf(source))})
	}
	return err
}

// OffersTLS reports whether the server offers TLS. That takes a login, so the last answer is reused while the server
// refuses the account. Only a known change of the account or a restart can have changed it.
func (l *RefusedLogins) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	history, err := l.awaitTurn(ctx, source)
	if err != nil {
		return false, err
	}
	defer history.endTurn()

	if slices.ContainsFunc(history.refusals, func(r refusal) bool { return r.version.IsKnown() }) {
		l.dropOutdated(ctx, history, source)
	}
	if history.offersTLS != nil && history.refuses(source.User) {
		return *history.offersTLS, nil
	}

	offers, err := l.Tester.OffersTLS(ctx, source)
	if err == nil {
		history.offersTLS = &offers
	}
	return offers, err
}

// dropOutdated forgets the refusals of source's account if that has changed, and returns its version if it had to ask. An
// unknown version is no change. The first known one is, because the account may have been fixed in between. A promotion
// counts too: a lock may have expired unnoticed, and must not keep this node from following the new primary.
func (l *RefusedLogins) dropOutdated(ctx context.Context, history *loginHistory, source mysql.SourceConfig) model.AccountVersion {
	if !history.refuses(source.User) {
		return model.AccountVersion{}
	}

	version, isPrimary := l.Version(ctx, addressOf(source), source.User), l.IsPrimary(addressOf(source))
	history.refusals = slices.DeleteFunc(history.refusals, func(r refusal) bool {
		changed := version.IsKnown() && !r.version.Equal(version)
		return r.source.User == source.User && (changed || isPrimary && !r.byPrimary)
	})
	return version
}

// awaitTurn waits until no other login to the server runs, so that concurrent callers share one refusal.
func (l *RefusedLogins) awaitTurn(ctx context.Context, source mysql.SourceConfig) (*loginHistory, error) {
	stored, _ := l.servers.LoadOrStore(addressOf(source), &loginHistory{turn: make(chan struct{}, 1)})
	history := stored.(*loginHistory)
	select {
	case history.turn <- struct{}{}:
		return history, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another login to %s: %w", addressOf(source), ctx.Err())
	}
}

func (h *loginHistory) endTurn() { <-h.turn }

func (h *loginHistory) refuses(user string) bool {
	return slices.ContainsFunc(h.refusals, func(r refusal) bool { return r.source.User == user })
}

func addressOf(source mysql.SourceConfig) string {
	return net.JoinHostPort(source.Host, strconv.Itoa(source.Port))
}

// LimitedServer is the live server, with test logins that do not repeat a refused one.
type LimitedServer struct {
	LiveServer
	Logins *RefusedLogins
}

// TryLogin is [RefusedLogins.TryLogin].
func (l LimitedServer) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	return l.Logins.TryLogin(ctx, source)
}

// OffersTLS is [RefusedLogins.OffersTLS].
func (l LimitedServer) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	return l.Logins.OffersTLS(ctx, source)
}
