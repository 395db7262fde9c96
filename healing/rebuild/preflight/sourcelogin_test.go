package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	driver "github.com/go-sql-driver/mysql"

	"resilver/config/secret"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// TestRefusedReceiverIsNotRebuilt uses a replica that lacks a row, but whose clone would log in with the same rejected
// password.
func TestRefusedReceiverIsNotRebuilt(t *testing.T) {
	for _, c := range []struct {
		flavor  string
		running state.Thread
		errno   int
		message string
	}{
		{"mysql", state.ThreadConnecting, 1045, "Access denied for user 'repl'@'db2' (using password: YES)"},
		{"mysql", state.ThreadStopped, 3118, "Access denied for user 'repl'@'db2'. Account is locked."},
		{"mariadb", state.ThreadConnecting, 1045, "Access denied for user 'repl'@'db2' (using password: YES)"},
		{"mariadb", state.ThreadConnecting, 4151, "Access denied, this account is locked"},
	} {
		obs := state.Observation{Reachable: true, Flavor: c.flavor, Sources: []state.SourceStatus{{
			Receiver: state.ThreadStatus{Running: c.running, Errno: c.errno, Message: c.message},
			Applier:  state.ThreadStatus{Running: state.ThreadStopped, Errno: 1032, Message: "Error_code: 1032; Can't find record"},
		}}}
		g := factCollector{checker: &Checker{}, ctx: t.Context(), facts: policy.Facts{Self: obs}}
		g.checkReplicationAccount()
		d := policy.Decide(policy.Input{Facts: &g.facts, RebuildRequest: policy.RebuildRequest{Manual: true, Kind: state.KindDrill}}, time.Now())
		seen := false
		for _, got := range d.Guards {
			if got.ID == "source-account" {
				seen = true
				if got.Verdict != model.Fail || got.Overridable || !strings.Contains(got.Reason, c.message) || !strings.Contains(got.Reason, "fix the replication account") {
					t.Errorf("%s %d: %+v", c.flavor, c.errno, got)
				}
			}
		}
		if !seen || d.WouldAct {
			t.Errorf("%s %d: seen %t, would act %t", c.flavor, c.errno, seen, d.WouldAct)
		}
	}
}

func TestMissingCredentialsOfDownServerAreNamed(t *testing.T) {
	source := &mysql.SourceConfig{Host: "127.0.0.1", Port: 1, User: "repl"}
	for name, c := range map[string]struct {
		last mysqld.LastSeen
		o    Options
		want string
	}{
		"no source":   {mysqld.LastSeen{}, Options{Password: fixedPassword("x")}, "exactly one source"},
		"no password": {mysqld.LastSeen{Source: source}, Options{}, "set mysql.replication"},
	} {
		g := factCollector{checker: &Checker{Options: c.o}, ctx: t.Context(), lastSeen: &c.last}
		g.checkReplicationAccount()
		if a := g.facts.Account; a.UnknownReason() != "" || !strings.Contains(a.Problem, c.want) {
			t.Errorf("%s: %+v", name, a)
		}
	}
}

// TestOverlongReplicationPasswordIsRefused matters because MySQL would reject it only after the swap.
func TestOverlongReplicationPasswordIsRefused(t *testing.T) {
	last := mysqld.LastSeen{Source: &mysql.SourceConfig{Host: "127.0.0.1", Port: 1, User: "repl"}}
	g := factCollector{checker: &Checker{Options: Options{Password: fixedPassword(strings.Repeat("x", maxReplicationPasswordLen+1))}}, ctx: t.Context(), lastSeen: &last, facts: policy.Facts{Self: state.Observation{Flavor: "mysql"}}}
	if g.checkReplicationAccount(); !strings.Contains(g.facts.Account.Problem, "32 characters") {
		t.Errorf("%+v", g.facts.Account)
	}
}

// TestWithPassword checks that the test login uses the same credentials as the attach step.
func TestWithPassword(t *testing.T) {
	o := &Options{User: "other", Password: fixedPassword("configured")}
	stored := mysql.SourceConfig{User: "repl", Password: secret.New("stored")}
	if got := o.WithPassword(stored); got.User != "repl" || got.Password != stored.Password {
		t.Errorf("stored: %+v", got)
	}
	if got := o.WithPassword(mysql.SourceConfig{User: "repl"}); got.User != "other" || got.Password != o.Password() {
		t.Errorf("configured: %+v", got)
	}
}

// TestLoginResultIsCached covers every result, because a source may block the host or limit the number of logins. Only a
// success or another password clears a refusal; an unreachable source does not.
func TestLoginResultIsCached(t *testing.T) {
	wrong := mysql.SourceConfig{User: "repl", Password: secret.New("wrong")}
	refusal := fmt.Errorf("log in: %w: Access denied", mysql.ErrLoginRefused)
	silence := errors.New("no route")
	for name, c := range map[string]struct {
		answer  error
		refused bool
		want    int // after silence: at 0, 5, 15, 35 and 75 minutes, then each hour
	}{"refused": {refusal, true, 24 * 60}, "silence": {silence, false, 5 + 22}, "let in": {nil, false, 24 * 60}} {
		synctest.Test(t, func(t *testing.T) {
			var l loginCache
			asked := 0
			for begin := time.Now(); time.Since(begin) < 24*time.Hour; time.Sleep(3 * time.Second) {
				why, err := l.check(t.Context(), wrong, false, func(context.Context, mysql.SourceConfig) error { asked++; return c.answer })
				if why != "" != c.refused || c.refused && err != nil || !c.refused && !errors.Is(err, c.answer) {
					t.Fatalf("%s: %q, %v", name, why, err)
				}
			}
			if asked != c.want {
				t.Errorf("%s: %d logins in a day, want %d", name, asked, c.want)
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		var l loginCache
		asked, again := 0, false
		ask := func(c mysql.SourceConfig, answer error) (string, error) {
			return l.check(t.Context(), c, again, func(context.Context, mysql.SourceConfig) error { asked++; return answer })
		}
		again = true
		for n := range 3 {
			if why, err := ask(wrong, refusal); why == "" || err != nil || asked != n+1 {
				t.Errorf("a person asks: %d logins, %q, %v", asked, why, err)
			}
		}
		if why, err := ask(wrong, silence); why == "" || !errors.Is(err, silence) {
			t.Errorf("silence ends a refusal: %q, %v", why, err)
		}
		again = false
		right := wrong
		right.Password = secret.New("right")
		if why, err := ask(right, silence); why != "" || !errors.Is(err, silence) {
			t.Errorf("another password, not judged: %q, %v", why, err)
		}
		time.Sleep(3 * minLoginRetryDelay)
		before := time.Now()
		if why, err := ask(right, refusal); why == "" || err != nil || l.validUntil.Sub(before) != loginValidFor {
			t.Errorf("refused after silence: %q, %v, again after %s", why, err, l.validUntil.Sub(before))
		}
		again = true // the account is fixed, and an operator requests a rebuild
		if why, err := ask(right, nil); why != "" || err != nil {
			t.Errorf("mended: %q, %v", why, err)
		}
		again = false
		if why, err := ask(right, refusal); why != "" || err != nil {
			t.Errorf("a success does not stand: %q, %v", why, err)
		}
		time.Sleep(loginValidFor)
		if why, _ := ask(right, refusal); why == "" {
			t.Error("a success stands for ever")
		}
	})
}

// TestCancelledLoginIsNotCached also checks that an answer that arrives despite the cancellation counts.
func TestCancelledLoginIsNotCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l loginCache
		source := mysql.SourceConfig{User: "repl", Password: secret.New("x")}
		refusal := fmt.Errorf("log in: %w: Access denied", mysql.ErrLoginRefused)
		asked := 0
		ask := func(ctx context.Context, answer error) (string, error) {
			return l.check(ctx, source, false, func(context.Context, mysql.SourceConfig) error { asked++; return answer })
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for range 2 {
			if why, err := ask(ended, ended.Err()); why != "" || err == nil {
				t.Errorf("ended: %q, %v", why, err)
			}
		}
		if why, err := ask(ended, refusal); why == "" || err != nil || asked != 3 {
			t.Errorf("refused, and ended: %d logins, %q, %v", asked, why, err)
		}
		time.Sleep(minLoginRetryDelay)
		if why, err := ask(ended, ended.Err()); why == "" || err == nil {
			t.Errorf("the end of a caller ends a refusal: %q, %v", why, err)
		}
		if why, err := ask(t.Context(), nil); why != "" || err != nil || asked != 5 {
			t.Errorf("let in: %d logins, %q, %v", asked, why, err)
		}
	})
}

// TestDownServerLoginIsTestedOnlyInSameNamespace includes the record of an earlier release, which does not name the
// network namespace.
func TestDownServerLoginIsTestedOnlyInSameNamespace(t *testing.T) {
	refuses := func(context.Context, mysql.SourceConfig) error { return mysql.ErrLoginRefused }
	source := mysql.SourceConfig{Host: "192.0.2.1", Port: 3306, User: "repl", Password: secret.New("x")}
	for kept, want := range map[string]bool{
		`{"datadir": "/d", "our_network": true}`:  true,
		`{"datadir": "/d", "our_network": false}`: false,
		`{"datadir": "/d"}`:                       false,
		`no JSON`:                                 false,
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "last.json"), []byte(kept), 0o600); err != nil {
			t.Fatal(err)
		}
		last, err := mysqld.LoadLastSeen(dir)
		s := &Checker{Options: Options{Instance: mysqld.Instance{Server: mysqld.LiveServer{}, LastSeenReader: fixedLastSeen{last, err}, Logger: slog.New(slog.DiscardHandler)}}}
		if _, err := s.logins.check(t.Context(), source, false, refuses); err != nil { // the refusal is now cached
			t.Fatal(err)
		}
		if why := s.LoginFailure(t.Context(), source, state.Observation{}, true, false); (why != "") != want {
			t.Errorf("%s: judged %t, want %t: %q", kept, !want, want, why)
		}
	}
}

// TestMalformedGreetingDoesNotCrashSidecar is kept apart from the other tests of TryLogin, because the driver leaks a
// goroutine if it panics.
func TestMalformedGreetingDoesNotCrashSidecar(t *testing.T) {
	for name, says := range map[string]string{
		"a greeting of one byte": "\x01\x00\x00\x00\x0a",
		"an error of one byte":   "\x01\x00\x00\x00\xff",
	} {
		at, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			if conn, err := at.Accept(); err == nil {
				_, _ = io.WriteString(conn, says)
				_, _ = io.Copy(io.Discard, conn) // until it is closed there
				_ = conn.Close()
			}
		}()
		err = mysql.TryLogin(t.Context(), mysql.SourceConfig{Host: "127.0.0.1", Port: at.Addr().(*net.TCPAddr).Port, User: "repl", Password: secret.New("x")})
		if errors.Is(err, mysql.ErrLoginRefused) || !errors.Is(err, driver.ErrMalformPkt) {
			t.Errorf("%s: %v", name, err)
		}
		<-done
		_ = at.Close()
	}
}

// fixedPassword returns a configured password that never changes.
func fixedPassword(password string) func() secret.Secret {
	return func() secret.Secret { return secret.New(password) }
}
