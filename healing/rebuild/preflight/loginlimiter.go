package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"sync"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// maxAbortedLogins is how many logins in a row may break off. A server blocks the host after max_connect_errors.
const maxAbortedLogins = 3

// maxLateLogins is how many more logins are tried after maxAbortedLogins if the server did not respond. They follow
// after 1, 2, 4... minutes.
const maxLateLogins = 5

// LoginLimiter limits the test logins that break off, because they block the host, and time does not reset that
// counter. They are counted again after that server has restarted, or an operator's test has succeeded. Refused logins
// are limited by mysqld.RefusedLogins. The zero value is ready to use.
type LoginLimiter struct {
	mu      sync.Mutex
	servers map[string]*limitedTester // by node
}

// LimitedCheck returns a function that tests this node's replication login on candidates for the primary role. It is
// safe to call repeatedly, because it does not repeat failed logins that could block the host.
func (l *LoginLimiter) LimitedCheck(opts *Options) LoginCheck {
	return func(ctx context.Context, self state.Observation, view state.View) func(*model.PeerState) model.LoginResult {
		testerFor := func(candidate *model.PeerState) mysqld.LoginTester { return l.testerFor(candidate, opts.Server) }
		return opts.loginCheck(ctx, self, view, testerFor)
	}
}

// UnlimitedCheck returns a function that tests this node's replication login on candidates for the primary role,
// regardless of earlier failures. After a successful login, the limiter forgets the failures on that server.
func (l *LoginLimiter) UnlimitedCheck(opts *Options) LoginCheck {
	return func(ctx context.Context, self state.Observation, view state.View) func(*model.PeerState) model.LoginResult {
		testLogin := opts.ReplicationLoginCheck(ctx, self, view)
		return func(candidate *model.PeerState) model.LoginResult {
			result := testLogin(candidate)
			if result.Outcome == model.LoginOK {
				l.forget(candidate.Report.Node)
			}
			return result
		}
	}
}

// forget discards the record of failed logins to a node's server, so that they may be tried again.
func (l *LoginLimiter) forget(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.servers, node)
}

// testerFor returns the login tester that remembers the failed logins to a peer's current mysqld process. If there is
// none yet, or that mysqld has restarted, it creates one that logs in through base.
func (l *LoginLimiter) testerFor(peer *model.PeerState, base mysqld.LoginTester) mysqld.LoginTester {
	l.mu.Lock()
	defer l.mu.Unlock()

	obs := &peer.Observation
	tester := l.servers[peer.Report.Node]
	if tester == nil || !tester.run.Same(obs.Run()) {
		tester = &limitedTester{tester: base, run: obs.Run()}
	}
	if l.servers == nil {
		l.servers = map[string]*limitedTester{}
	}
	l.servers[peer.Report.Node] = tester
	return tester
}

// limitedTester tests logins to one mysqld process, and limits how often the failed ones are repeated.
type limitedTester struct {
	tester mysqld.LoginTester
	run    state.Run

	mu        sync.Mutex // held during a login
	failures  []*failedLogin
	offersTLS *bool       // nil until known
	tlsCheck  failedLogin // finding that out takes a login too
}

// failedLogin is a series of failures that the server may have counted.
type failedLogin struct {
	source mysql.SourceConfig
	err    error
	count  int
	at     time.Time // of the last one
}

// TryLogin tests a login with the given settings. If they have failed before, and another failure could block
// the host, it returns an error without logging in.
func (t *limitedTester) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	i := slices.IndexFunc(t.failures, func(f *failedLogin) bool { return reflect.DeepEqual(f.source, source) })
	if i < 0 {
		i = len(t.failures)
		t.failures = append(t.failures, &failedLogin{source: source})
	}

	err := t.failures[i].try(func() error { return t.tester.TryLogin(ctx, source) })
	if err == nil {
		t.failures = slices.Delete(t.failures, i, i+1)
	}
	return err
}

// OffersTLS reports whether the server offers TLS. It caches the answer, because finding it out takes a login.
func (t *limitedTester) OffersTLS(ctx context.Context, source mysql.SourceConfig) (offers bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.offersTLS != nil {
		return *t.offersTLS, nil
	}
	err = t.tlsCheck.try(func() (err error) {
		offers, err = t.tester.OffersTLS(ctx, source)
		return err
	})
	if err == nil {
		t.offersTLS = &offers
	}
	return offers, err
}

// try calls login and records its result, unless another failure could block the host. In that case it returns an error
// without calling login, normally the previous error. A login whose connection ends without an answer is tried
// maxAbortedLogins times. After that it is tried at most maxLateLogins more times, with growing pauses.
func (f *failedLogin) try(login func() error) error {
	if lateLogins := f.count - maxAbortedLogins; lateLogins >= 0 {
		backoff := time.Minute << lateLogins
		if errors.Is(f.err, mysql.ErrLoginUntested) || time.Since(f.at) < backoff {
			return f.err
		}
		if lateLogins >= maxLateLogins { // the last error is too old to count against the server
			return fmt.Errorf("%w: %d logins in a row broke off", mysql.ErrLoginUntested, f.count)
		}
	}

	f.err = login()
	op, isNetwork := errors.AsType[*net.OpError](f.err)
	neverConnected := isNetwork && op.Op == "dial"
	if !neverConnected && !mysql.ServerResponded(f.err) {
		f.count++
		f.at = time.Now()
	}
	return f.err
}
