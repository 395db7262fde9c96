package preflight

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/config/secret"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

type countingTester struct {
	mysqld.LoginTester
	err    error
	logins int
}

func (c *countingTester) TryLogin(context.Context, mysql.SourceConfig) error {
	c.logins++
	return c.err
}

func TestOnlyHarmlessLoginsAreRepeated(t *testing.T) {
	for err, want := range map[error]int{
		nil: 100,
		&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}: 100,
		mysql.ErrLoginUntested:                              maxAbortedLogins,
		context.DeadlineExceeded:                            maxAbortedLogins,
	} {
		var limiter LoginLimiter
		server := &countingTester{err: err}
		next := &model.PeerState{Observation: state.Observation{StartedAt: time.Now()}}
		for range 100 {
			_ = limiter.testerFor(next, server).TryLogin(t.Context(), mysql.SourceConfig{Password: secret.New("a")})
		}
		if server.logins != want {
			t.Errorf("%v: %d logins, want %d", err, server.logins, want)
		}
	}
}

func TestTimedOutLoginIsNotBlamedForEver(t *testing.T) {
	for outage, want := range map[time.Duration]error{5 * time.Minute: nil, 24 * time.Hour: mysql.ErrLoginUntested} {
		synctest.Test(t, func(t *testing.T) {
			server := &countingTester{err: context.DeadlineExceeded}
			tester := &limitedTester{tester: server}
			for range outage / time.Minute {
				_ = tester.TryLogin(t.Context(), mysql.SourceConfig{})
				time.Sleep(time.Minute)
			}

			server.err = nil
			time.Sleep(outage)
			if err := tester.TryLogin(t.Context(), mysql.SourceConfig{}); !errors.Is(err, want) || server.logins >= 10 {
				t.Errorf("after %s and %d logins: %v", outage, server.logins, err)
			}
		})
	}
}
