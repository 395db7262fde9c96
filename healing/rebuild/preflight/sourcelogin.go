package preflight

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// The source's answer to a test login is cached for loginValidFor; [mysqld.RefusedLogins] decides whether a refused one
// is repeated then. An inconclusive login is retried with a backoff from minLoginRetryDelay to maxLoginRetryDelay.
//
// Without the cache, a rebuild that another guard blocks would log in every few seconds, for days. A source logs each
// attempt, and counts it towards MAX_CONNECTIONS_PER_HOUR. It may also block the host after aborted logins
// (max_connect_errors, 100 by default).
const (
	loginValidFor      = time.Minute
	minLoginRetryDelay = 5 * time.Minute
	maxLoginRetryDelay = time.Hour
)

// maxReplicationPasswordLen is MySQL's limit for a replication password (error 3056).
const maxReplicationPasswordLen = 32

// checkReplicationAccount checks that the rebuilt server could log in to its source. mysqld or resilver's configuration
// must have a replication password, and the source must not be known to refuse it. A rebuilt server that cannot log in
// would stay offline, whereas it still served clients before the rebuild.
func (c *factCollector) checkReplicationAccount() {
	if !c.isServerKnown() {
		return
	}
	if !c.isDown() && !c.rejoin {
		if problem := ReceiverLoginFailure(c.facts.Self); problem != "" {
			c.facts.Account = policy.CheckResultOf(problem, nil)
			return
		}
	}

	source, err := c.sourceConfig()
	switch {
	case errors.Is(err, errNoAccount), errors.Is(err, mysql.ErrNotReplica),
		errors.Is(err, mysql.ErrMultiSource), errors.Is(err, mysql.ErrSourceInFile):
		c.facts.Account = policy.CheckResultOf(err.Error(), nil)
	case err != nil:
		c.facts.Account = policy.CheckResultOf("", err)
	case c.facts.Self.Flavor == "mysql" && len(source.Password.Reveal()) > maxReplicationPasswordLen:
		problem := fmt.Sprintf("the password in mysql.replication exceeds MySQL's limit of %d characters for replication passwords",
			maxReplicationPasswordLen)
		c.facts.Account = policy.CheckResultOf(problem, nil)
	case c.rollback: // a rollback returns to the old datadir, which has its own stored password
		c.facts.Account = policy.CheckResultOf("", nil)
	default:
		problem := c.checker.LoginFailure(c.ctx, source, c.facts.Self, c.isDown(), c.manual)
		c.facts.Account = policy.CheckResultOf(problem, nil)
	}
}

// refusedLoginFix is the advice that follows a refused login.
const refusedLoginFix = "; fix the replication account on the source, or the replica's credentials (those stored in mysqld, otherwise mysql.replication; a client certificate goes in mysql.replication.tls)"

// ReceiverLoginFailure returns the error, with advice, if the source is refusing the login of a running replica's I/O
// thread. Otherwise it returns "".
func ReceiverLoginFailure(obs state.Observation) string {
	if why := state.LoginError(obs); why != "" {
		return "the source rejects the replica's login and would also reject it after a rebuild: " + why + refusedLoginFix
	}
	return ""
}

// errNoAccount means that there are no usable replication credentials.
var errNoAccount = errors.New("no replication account")

// sourceConfig returns the replication settings, including the password, that the rebuilt server will use.
func (c *factCollector) sourceConfig() (source mysql.SourceConfig, err error) {
	noPasswordReason := "mysqld has no readable replication password stored"
	switch {
	case c.provision || c.rejoin:
		return c.checker.nextSource(c.ctx, c.facts.Self, c.facts.Primary, c.view, c.checker.removedSettings(), cachingLoginTester{c.checker})
	case !c.isDown():
		source, err = c.checker.Server.SourceConfig(c.ctx)
	case c.lastSeen.Source == nil:
		err = fmt.Errorf("%w: mysqld did not have exactly one source when last seen", errNoAccount)
	default:
		source = *c.lastSeen.Source
		noPasswordReason = "the stored replication password cannot be read while mysqld is down"
	}
	if err != nil {
		return source, err
	}

	source = c.checker.WithCredentials(source)
	if source.Password.IsZero() {
		return source, fmt.Errorf("%w: %s: set mysql.replication", errNoAccount, noPasswordReason)
	}
	return source, nil
}

// WithPassword returns source unchanged if it has a password. Otherwise it fills in the configured replication
// password, and the configured user if there is one. A rebuild does the same when it configures replication on the
// clone.
func (o *Options) WithPassword(source mysql.SourceConfig) mysql.SourceConfig {
	if source.Password.IsZero() {
		source.Password = o.ConfiguredPassword()
		if o.User != "" {
			source.User = o.User
		}
	}
	return source
}

// WithCredentials returns the settings that resilver configures in place of the stored ones in source. They have a
// password (see [Options.WithPassword]), and the files in mysql.replication.tls.
func (o *Options) WithCredentials(source mysql.SourceConfig) mysql.SourceConfig {
	source.SourceTLS = o.TLS.applyTo(source.SourceTLS)
	return o.WithPassword(source)
}

// LoginFailure tests the login to source, and returns the refusal with advice. It returns "" if the login succeeds or
// the sidecar cannot test it. A recent result is reused unless bypassCache is set.
func (c *Checker) LoginFailure(
	ctx context.Context, source mysql.SourceConfig, self state.Observation, isDown, bypassCache bool,
) string {
	if c.MayBeInOtherNetNamespace(ctx, self, isDown) {
		return ""
	}

	var tester mysqld.LoginTester = cachingLoginTester{c}
	if bypassCache {
		tester = c.Server
	}
	refusal, err := c.logins.check(ctx, source, bypassCache, tester.TryLogin)
	if err != nil {
		c.Logger.Debug("the test login to the source was inconclusive", "error", err)
	}

	if refusal == "" {
		return ""
	}
	return refusal + refusedLoginFix
}

// loginCache holds the result of the last test login.
type loginCache struct {
	mu         sync.Mutex // held during a login, so that two never run at once
	source     mysql.SourceConfig
	refusal    string // why the source has refused the login, if it has
	err        error  // why the last login was inconclusive
	retryDelay time.Duration
	validUntil time.Time
}

// check calls login if the cached result has expired or bypassCache is set. It returns the source's refusal, if any,
// and an error if the login was inconclusive.
//
// A refusal stays in effect until a login succeeds, the settings change, or the login turns out to be one that only
// mysqld can test. A login that ctx has cancelled is not cached.
func (l *loginCache) check(
	ctx context.Context, source mysql.SourceConfig, bypassCache bool, login func(context.Context, mysql.SourceConfig) error,
) (refusal string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !reflect.DeepEqual(l.source, source) {
		l.resetFor(source)
	}
	if !bypassCache && time.Now().Before(l.validUntil) {
		return l.refusal, l.err
	}

	err = login(ctx, source)
	refused := errors.Is(err, mysql.ErrLoginRefused)
	if err != nil && !refused && ctx.Err() != nil {
		return l.refusal, err
	}

	if err == nil || refused {
		l.refusal, l.err, l.retryDelay = "", nil, 0
		if refused {
			l.refusal = err.Error()
		}
		l.validUntil = time.Now().Add(loginValidFor)
		return l.refusal, nil
	}

	if errors.Is(err, mysql.ErrLoginUntested) { // it never succeeds here, so an old refusal would stay forever
		l.refusal = ""
	}
	l.err = err
	l.retryDelay = min(max(minLoginRetryDelay, 2*l.retryDelay), maxLoginRetryDelay)
	l.validUntil = time.Now().Add(l.retryDelay)
	return l.refusal, l.err
}

// resetFor discards the cached login result, and makes the cache refer to the new replication settings in source. The
// caller holds l.mu.
func (l *loginCache) resetFor(source mysql.SourceConfig) {
	l.source = source
	l.refusal = ""
	l.err = nil
	l.retryDelay = 0
	l.validUntil = time.Time{}
}

// cachingLoginTester is the mysqld.LoginTester for plans, which are made every few seconds. A login that only mysqld can test
// may be aborted when the sidecar tries it, and a source blocks the host after 100 aborted logins. So such a login is
// not repeated for sourceCacheTTL. The same applies to the check for TLS, which also takes a login.
type cachingLoginTester struct{ checker *Checker }

const sourceCacheTTL = 24 * time.Hour

// sourceCache caches one value per source configuration, for sourceCacheTTL.
type sourceCache[T any] struct {
	mu      sync.Mutex
	entries []sourceCacheEntry[T]
}

type sourceCacheEntry[T any] struct {
	source mysql.SourceConfig
	value  T
	at     time.Time
}

// get returns the cached value for source. If there is none, it calls fetch, which also says whether to cache its
// result.
func (s *sourceCache[T]) get(source mysql.SourceConfig, fetch func() (value T, cacheable bool)) T {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.entries = slices.DeleteFunc(s.entries, func(e sourceCacheEntry[T]) bool { return time.Since(e.at) > sourceCacheTTL })
	for _, entry := range s.entries {
		if reflect.DeepEqual(entry.source, source) {
			return entry.value
		}
	}

	value, cacheable := fetch()
	if cacheable {
		s.entries = append(s.entries, sourceCacheEntry[T]{source: source, value: value, at: time.Now()})
	}
	return value
}

// TryLogin logs in to source from the sidecar, as a test. Some logins can be tested only by mysqld, and return
// mysql.ErrLoginUntested. That error is cached, and returned for a while without another login.
func (t cachingLoginTester) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	return t.checker.untestedLogins.get(source, func() (error, bool) {
		err := t.checker.Server.TryLogin(ctx, source)
		return err, errors.Is(err, mysql.ErrLoginUntested)
	})
}

// OffersTLS reports whether the source offers TLS. The answer is cached for sourceCacheTTL, but an error is not.
func (t cachingLoginTester) OffersTLS(ctx context.Context, source mysql.SourceConfig) (offers bool, err error) {
	offers = t.checker.tlsOffers.get(source, func() (bool, bool) {
		offers, err = t.checker.Server.OffersTLS(ctx, source)
		return offers, err == nil
	})
	return offers, err
}
