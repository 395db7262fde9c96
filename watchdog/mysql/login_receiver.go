package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/state"
)

// Login is the user name and password of an account on a source.
type Login struct {
	User     string
	Password secret.Secret
}

const (
	// receiverLoginTimeout is how long a receiver may take to log in.
	receiverLoginTimeout = 10 * time.Second
	receiverPollInterval = 200 * time.Millisecond
)

// WaitForReceiverLogin polls observe until a replication I/O thread that has just been started has either logged in at
// its source or failed to. That lets mysqld test a login that [TryLogin] cannot.
//
// It returns nil if the source accepts the login, even if the source lacks the requested binary logs, and
// [ErrLoginRefused] if the source refuses it. Any other error means that the result is unknown.
func WaitForReceiverLogin(ctx context.Context, observe func(context.Context) state.Observation) error {
	ctx, cancel := context.WithTimeout(ctx, receiverLoginTimeout)
	defer cancel()
	ticker := time.NewTicker(receiverPollInterval)
	defer ticker.Stop()

	wasRunning := false
	for {
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for the I/O thread to log in: %w", context.Cause(ctx))
		case <-ticker.C:
		}

		obs := observe(ctx)
		source := obs.Source()
		if source == nil {
			return errors.New("cannot read the I/O thread's status: " + obs.Err)
		}

		// A source refuses an account without REPLICATION SLAVE only after the login. The I/O thread (Receiver) must
		// therefore be running in two consecutive probes.
		if source.Receiver.Running == state.ThreadRunning {
			if wasRunning {
				return nil
			}
			wasRunning = true
			continue
		}
		wasRunning = false

		refusal := state.LoginError(obs)
		switch {
		case refusal != "":
			return fmt.Errorf("%w: %s", ErrLoginRefused, refusal)
		case source.Receiver.Errno == errnoBinlogRefusedMariaDB || source.Receiver.Errno == errnoBinlogRefusedMySQL:
			return nil
		case source.Receiver.Errno != 0:
			return errors.New("the I/O thread failed before logging in: " + source.Receiver.Message)
		}
	}
}

// The errors of a receiver that has logged in, but whose source cannot send the requested binary logs.
const (
	errnoBinlogRefusedMariaDB = 1236
	errnoBinlogRefusedMySQL   = 13114
)

// attachWithFallbackLogins sets up replication, and tries further accounts if the source refuses the I/O thread's
// login. The attach callback configures and starts replication. It is called first with the account in source, and then
// with each of source.FallbackLogins until one is not refused. If all are refused, replication is set up with the first
// account again, and the refusals are not reported as an error.
func (s *Server) attachWithFallbackLogins(ctx context.Context, source SourceConfig,
	attach func(*session, SourceConfig) error,
) error {
	attachAs := func(login Login) error {
		config := source
		config.User = login.User
		config.Password = login.Password
		return s.withSession(ctx, func(ss *session) error { return attach(ss, config) })
	}

	first := Login{User: source.User, Password: source.Password}
	if len(source.FallbackLogins) == 0 {
		return attachAs(first)
	}

	for _, login := range append([]Login{first}, source.FallbackLogins...) {
		if err := attachAs(login); err != nil {
			return err
		}
		if !errors.Is(WaitForReceiverLogin(ctx, s.Observe), ErrLoginRefused) {
			return nil
		}
	}
	return attachAs(first)
}
