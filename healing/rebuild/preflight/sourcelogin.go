package preflight

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// A login that succeeded counts for loginValidFor. One that was refused, or
// taught nothing, is tried again after minLoginRetryDelay, then ever more rarely up to
// maxLoginRetryDelay: a source logs each, and may lock the account for those that fail
// (FAILED_LOGIN_ATTEMPTS), or the host for those that break off
// (max_connect_errors, 100 by default), and counts all of them where
// MAX_CONNECTIONS_PER_HOUR is set. The plan is made every few seconds, for days
// where another guard refuses.
const (
	loginValidFor      = time.Minute
	minLoginRetryDelay = 5 * time.Minute
	maxLoginRetryDelay = time.Hour
)

// maxReplicationPasswordLen is of an account at a source (error 3056).
const maxReplicationPasswordLen = 32

// checkReplicationAccount: there is a password for the source, from the server or the
// configuration, and nothing shows that the source refuses it. A rebuilt
// server that could not log in would stay closed, where the old one still
// served.
func (g *factCollector) checkReplicationAccount() {
	if !g.isServerKnown() {
		return
	}
	if g.lastSeen == nil && !g.rejoin {
		if why := ReceiverLoginFailure(g.facts.Self); why != "" {
			g.facts.Account = policy.CheckResultOf(why, nil)
			return
		}
	}
	source, err := g.sourceConfig()
	switch {
	case errors.Is(err, errNoAccount), errors.Is(err, mysql.ErrNotReplica), errors.Is(err, mysql.ErrMultiSource), errors.Is(err, mysql.ErrSourceInFile):
		g.facts.Account = policy.CheckResultOf(err.Error(), nil)
	case err != nil:
		g.facts.Account = policy.CheckResultOf("", err)
	case g.facts.Self.Flavor == "mysql" && len(source.Password.Reveal()) > maxReplicationPasswordLen:
		g.facts.Account = policy.CheckResultOf(fmt.Sprintf("the password in mysql.replication exceeds MySQL's limit of %d characters for replication passwords", maxReplicationPasswordLen), nil)
	case g.rollback: // a rollback brings its own password back
		g.facts.Account = policy.CheckResultOf("", nil)
	default:
		g.facts.Account = policy.CheckResultOf(g.checker.LoginFailure(g.ctx, source, g.facts.Self, g.lastSeen != nil, g.manual), nil)
	}
}

// refusedLoginFix is where a refused login is mended.
const refusedLoginFix = "; fix the replication account on the source, or the replica's credentials (those stored in mysqld, otherwise mysql.replication)"

// ReceiverLoginFailure is how the source refuses a replica that runs.
func ReceiverLoginFailure(obs state.Observation) string {
	if why := state.LoginError(obs); why != "" {
		return "the source rejects the replica's login and would also reject it after a rebuild: " + why + refusedLoginFix
	}
	return ""
}

// errNoAccount: there is nothing to log in with.
var errNoAccount = errors.New("no replication account")

// sourceConfig is what the rebuilt server will be attached with.
func (g *factCollector) sourceConfig() (source mysql.SourceConfig, err error) {
	why := "mysqld has no readable replication password stored"
	switch {
	case g.provision || g.rejoin:
		return g.checker.nextSource(g.ctx, g.facts.Self, g.facts.Primary, g.view, cachingLoginTester{g.checker})
	case g.lastSeen == nil:
		source, err = g.checker.Server.SourceConfig(g.ctx)
	case g.lastSeen.Source == nil:
		err = fmt.Errorf("%w: mysqld did not have exactly one source when last seen", errNoAccount)
	default:
		source, why = *g.lastSeen.Source, "the stored replication password cannot be read while mysqld is down"
	}
	if err != nil {
		return source, err
	}
	if source = g.checker.WithPassword(source); source.Password.IsZero() {
		return source, fmt.Errorf("%w: %s: set mysql.replication", errNoAccount, why)
	}
	return source, nil
}

// WithPassword completes a source configuration as attach will use it: what
// the server has not stored comes from the configuration.
func (o *Options) WithPassword(source mysql.SourceConfig) mysql.SourceConfig {
	if source.Password.IsZero() {
		source.Password = o.ConfiguredPassword()
		if o.User != "" {
			source.User = o.User
		}
	}
	return source
}

// LoginFailure tries the login, and says how it was refused; empty where it was
// not, or where that cannot be told from here. What was learnt a short while
// ago stands, unless again says so.
func (s *Checker) LoginFailure(ctx context.Context, source mysql.SourceConfig, self state.Observation, dead, again bool) string {
	if s.OtherNetwork(ctx, self, dead) {
		return ""
	}
	var by loginTester = cachingLoginTester{s}
	if again {
		by = s.Server
	}
	why, err := s.logins.check(ctx, source, again, by.TryLogin)
	if err != nil {
		s.Logger.Debug("the test login to the source was inconclusive", "error", err)
	}
	if why != "" {
		why += refusedLoginFix
	}
	return why
}

// loginCache remembers what the last login taught.
type loginCache struct {
	mu         sync.Mutex // held while a login is tried: never two at once
	source     mysql.SourceConfig
	refusal    string // the refusal that stands; empty: it was not refused
	err        error  // why the last one taught nothing
	retryDelay time.Duration
	validUntil time.Time
}

// check tries a login where the last answer is too old, or again says so. A
// refusal stands until the login succeeds, is another, or is for the server to try; err is why nothing
// was learnt. What ended with the caller's ctx is no answer.
func (l *loginCache) check(ctx context.Context, source mysql.SourceConfig, again bool, try func(context.Context, mysql.SourceConfig) error) (why string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !reflect.DeepEqual(l.source, source) {
		l.source, l.refusal, l.err, l.retryDelay, l.validUntil = source, "", nil, 0, time.Time{}
	}
	if !again && time.Now().Before(l.validUntil) {
		return l.refusalMessage(), l.err
	}
	err = try(ctx, source)
	refused := errors.Is(err, mysql.ErrLoginRefused)
	if err != nil && !refused && ctx.Err() != nil {
		return l.refusalMessage(), err
	}
	l.err = err
	switch {
	case err == nil:
		l.refusal, l.retryDelay = "", 0
		l.validUntil = time.Now().Add(loginValidFor)
		return "", nil
	case errors.Is(err, mysql.ErrLoginUntested): // else nothing would end a refusal
		l.refusal = ""
	case refused:
		if l.refusal == "" {
			l.retryDelay = 0
		}
		l.refusal, l.err = err.Error(), nil
	}
	l.retryDelay = min(max(minLoginRetryDelay, 2*l.retryDelay), maxLoginRetryDelay)
	l.validUntil = time.Now().Add(l.retryDelay)
	return l.refusalMessage(), l.err
}

// refusalMessage is the refusal that stands, and when it is asked about again.
func (l *loginCache) refusalMessage() string {
	if l.refusal == "" {
		return ""
	}
	return fmt.Sprintf("%s (resilver retries after %s, or when you run `resilver rebuild`)", l.refusal, state.StampOf(l.validUntil))
}

// cachingLoginTester is the caller of plans, which are made every few seconds. A login that only the
// server can try may break off here, and a source blocks the host after a hundred of these.
// It is not tried again for a day; nor is the source asked for TLS again, which takes a login.
type cachingLoginTester struct{ checker *Checker }

const sourceCacheTTL = 24 * time.Hour

// sourceCache are answers about sources, cached for sourceCacheTTL.
type sourceCache[T any] struct {
	mu      sync.Mutex
	entries []sourceCacheEntry[T]
}

type sourceCacheEntry[T any] struct {
	source mysql.SourceConfig
	value  T
	at     time.Time
}

// get is the cached answer, or else that of ask, which says whether to cache it.
func (s *sourceCache[T]) get(source mysql.SourceConfig, ask func() (value T, cache bool)) T {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries = slices.DeleteFunc(s.entries, func(a sourceCacheEntry[T]) bool { return time.Since(a.at) > sourceCacheTTL })
	if i := slices.IndexFunc(s.entries, func(a sourceCacheEntry[T]) bool { return reflect.DeepEqual(a.source, source) }); i >= 0 {
		return s.entries[i].value
	}
	value, cache := ask()
	if cache {
		s.entries = append(s.entries, sourceCacheEntry[T]{source, value, time.Now()})
	}
	return value
}

func (p cachingLoginTester) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	return p.checker.untestedLogins.get(source, func() (error, bool) {
		err := p.checker.Server.TryLogin(ctx, source)
		return err, errors.Is(err, mysql.ErrLoginUntested)
	})
}

func (p cachingLoginTester) OffersTLS(ctx context.Context, source mysql.SourceConfig) (offers bool, err error) {
	offers = p.checker.tlsOffers.get(source, func() (bool, bool) {
		offers, err = p.checker.Server.OffersTLS(ctx, source)
		return offers, err == nil
	})
	return offers, err
}
