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

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// maxAbortedLogins is how many logins in a row may break off. A server blocks the host after max_connect_errors.
const maxAbortedLogins = 3

// maxLateLogins is how many more are tried if the server did not respond, after 1, 2, 4... minutes.
const maxLateLogins = 5

// LoginLimiter makes test logins safe to repeat. Failed logins lock the account (FAILED_LOGIN_ATTEMPTS,
// max_password_errors) or block the host. Time does not reset those counters, and nothing else logs in to a replica
// with that account, so any backoff would reach the limit in the end.
//
// A refused login is therefore repeated only with other settings, after that server has restarted or caught up, or
// when an operator asks. The zero value is ready to use.
type LoginLimiter struct {
	mu      sync.Mutex
	servers map[string]*limitedTester // by node
}

// Check is [Options.ReplicationLoginCheck] for a loop.
func (l *LoginLimiter) Check(o *Options) LoginCheck {
	return func(ctx context.Context, self state.Observation, v state.View) func(*model.PeerState) model.LoginResult {
		return o.loginCheck(ctx, self, v, func(next *model.PeerState) loginTester { return l.testerFor(next, o.Server) })
	}
}

// CheckNow is [Options.ReplicationLoginCheck]. A login that succeeds also ends the limits for that server.
func (l *LoginLimiter) CheckNow(o *Options) LoginCheck {
	return func(ctx context.Context, self state.Observation, v state.View) func(*model.PeerState) model.LoginResult {
		try := o.ReplicationLoginCheck(ctx, self, v)
		return func(next *model.PeerState) model.LoginResult {
			result := try(next)
			if result.Outcome == model.LoginOK {
				l.forget(next.Report.Node)
			}
			return result
		}
	}
}

func (l *LoginLimiter) forget(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.servers, node)
}

// testerFor returns the tester that remembers the logins to this mysqld process.
func (l *LoginLimiter) testerFor(next *model.PeerState, by loginTester) loginTester {
	l.mu.Lock()
	defer l.mu.Unlock()

	obs := &next.Observation
	tester := l.servers[next.Report.Node]
	if tester == nil || !state.SameStart(tester.serverStart, obs.StartedAt) {
		tester = &limitedTester{tester: by, serverStart: obs.StartedAt}
	}
	if l.servers == nil {
		l.servers = map[string]*limitedTester{}
	}
	l.servers[next.Report.Node] = tester

	src := obs.Source()
	tester.setLagging(src != nil && (!src.Lag.Known || src.Lag.Behind > 0))
	return tester
}

// limitedTester logs in to one mysqld process.
type limitedTester struct {
	tester      loginTester
	serverStart time.Time

	mu        sync.Mutex // held during a login
	lagging   bool
	failures  []*failedLogin
	offersTLS *bool       // nil until known
	tlsCheck  failedLogin // finding that out takes a login too
}

// failedLogin is a series of failures that the server may have counted.
type failedLogin struct {
	source  mysql.SourceConfig
	err     error
	count   int
	at      time.Time // of the last one
	lagging bool      // the server may not have applied a change of the account yet
}

func (t *limitedTester) setLagging(lagging bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.lagging = lagging
	if !lagging {
		t.failures = slices.DeleteFunc(t.failures, func(f *failedLogin) bool { return f.lagging })
	}
}

func (t *limitedTester) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	i := slices.IndexFunc(t.failures, func(f *failedLogin) bool { return reflect.DeepEqual(f.source, source) })
	if i < 0 {
		i = len(t.failures)
		t.failures = append(t.failures, &failedLogin{source: source, lagging: t.lagging})
	}

	err := t.failures[i].try(func() error { return t.tester.TryLogin(ctx, source) })
	if err == nil {
		t.failures = slices.Delete(t.failures, i, i+1)
	}
	return err
}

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

// try calls login, or returns the last error if another failure could do harm.
func (f *failedLogin) try(login func() error) error {
	switch late := f.count - maxAbortedLogins; {
	case mysql.LoginRejected(f.err):
		return f.err
	case late < 0:
	case errors.Is(f.err, mysql.ErrLoginUntested), time.Since(f.at) < time.Minute<<late:
		return f.err
	case late >= maxLateLogins: // the last error is too old to count against the server
		return fmt.Errorf("%w: %d logins in a row broke off", mysql.ErrLoginUntested, f.count)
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
