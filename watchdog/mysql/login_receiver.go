package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/state"
)

// Login is an account at a source.
type Login struct {
	User     string
	Password secret.Secret
}

// A receiver gets receiverLoginTimeout to log in. Its source refuses an account without
// REPLICATION SLAVE only once it is in, so that it must be seen there at two looks.
const (
	receiverLoginTimeout = 10 * time.Second
	receiverPollInterval = 200 * time.Millisecond
)

// ReceiverLogin waits for what comes of the login of a receiver that was started just now: it
// is how a server tries what TryLogin cannot. It returns nil where the source lets it in,
// whether or not that has the logs it asks for, and ErrLoginRefused where not. Any other error
// means that nothing was learnt.
func ReceiverLogin(ctx context.Context, observe func(context.Context) state.Observation) error {
	ctx, cancel := context.WithTimeout(ctx, receiverLoginTimeout)
	defer cancel()
	pace := time.NewTicker(receiverPollInterval)
	defer pace.Stop()
	for ran := false; ; {
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for the I/O thread to log in: %w", context.Cause(ctx))
		case <-pace.C:
		}
		obs := observe(ctx)
		src := obs.Source()
		if src == nil {
			return errors.New("cannot read the I/O thread's status: " + obs.Err)
		}
		runs := src.Receiver.Running == state.ThreadRunning
		switch refusal := state.LoginError(obs); {
		case runs && ran:
			return nil
		case runs:
		case refusal != "":
			return fmt.Errorf("%w: %s", ErrLoginRefused, refusal)
		case src.Receiver.Errno == errnoBinlogRefusedMariaDB || src.Receiver.Errno == errnoBinlogRefusedMySQL:
			return nil
		case src.Receiver.Errno != 0:
			return errors.New("the I/O thread failed before logging in: " + src.Receiver.Message)
		}
		ran = runs
	}
}

// The errors of a receiver that is logged in, and is not sent the logs that it asks for.
const (
	errnoBinlogRefusedMariaDB = 1236
	errnoBinlogRefusedMySQL   = 13114
)

// attachWithFallbackLogins has attach give the server c, and then c with each of its spare accounts for as
// long as the source refuses the receiver. Where it refuses all, c is what stays.
func (s *Server) attachWithFallbackLogins(ctx context.Context, c SourceConfig, attach func(*session, SourceConfig) error) error {
	by := func(login Login) error {
		with := c
		with.User, with.Password = login.User, login.Password
		return s.withSession(ctx, func(ss *session) error { return attach(ss, with) })
	}
	first := Login{c.User, c.Password}
	if len(c.FallbackLogins) == 0 {
		return by(first)
	}
	for _, login := range append([]Login{first}, c.FallbackLogins...) {
		if err := by(login); err != nil || !errors.Is(ReceiverLogin(ctx, s.Observe), ErrLoginRefused) {
			return err
		}
	}
	return by(first)
}
