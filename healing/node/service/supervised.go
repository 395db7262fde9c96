package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"resilver/watchdog/sys/unixhttp"
)

// Supervised is the mysqld of a Supervisor, reached through its socket.
type Supervised struct{ Socket string }

// The longest that each call takes, whatever the caller's deadline.
const (
	requestTimeout = 30 * time.Second
	maxWaitTimeout = 24 * time.Hour // for a server that keeps working but ignores the shutdown; see watchShutdown
)

// Status asks the supervisor.
func (s Supervised) Status(ctx context.Context) (Status, error) {
	return s.call(ctx, requestTimeout, "query the supervisor", http.MethodGet, "status", nil)
}

// OperatorActive says whether the operator has shut mysqld down.
func (s Supervised) OperatorActive(ctx context.Context) (at bool, reason string, err error) {
	st, err := s.Status(ctx)
	switch {
	case err != nil:
		return false, "", err
	case st.StoppedByOperator == nil && !st.Running:
		return false, "", errors.New("the supervisor is older than the sidecar and cannot tell whether an operator shut mysqld down: restart the supervisor")
	case st.StoppedByOperator == nil || !*st.StoppedByOperator:
		return false, "", nil
	}
	return true, "it was shut down and has not been restarted", nil
}

// InhibitStart tells the supervisor not to start mysqld.
func (s Supervised) InhibitStart(ctx context.Context) error {
	_, err := s.call(ctx, requestTimeout, "block mysqld restarts", http.MethodPost, "hold", nil)
	return err
}

// Stop has the supervisor end its child, if that is p, and waits until it is
// gone.
func (s Supervised) Stop(ctx context.Context, p *Process, how StopMode) error {
	return watchShutdown(ctx, p, ShutdownStallTimeout, func(ctx context.Context) error { return s.stop(ctx, p, how) })
}

func (s Supervised) stop(ctx context.Context, p *Process, how StopMode) error {
	if _, err := s.call(ctx, maxWaitTimeout, "stop mysqld", http.MethodPost, "stop", stopRequest{PID: p.PID, StartTicks: p.StartTicks, Mode: how}); err != nil {
		return err
	}
	if err := p.WaitForExit(ctx); err != nil {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	if err := p.removeSockets(ctx); err != nil {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	return nil
}

// Start lifts the hold. A start guard that refuses gives ErrRefused; the
// supervisor then goes on asking it, and starts mysqld once it agrees.
func (s Supervised) Start(ctx context.Context) error {
	_, err := s.call(ctx, requestTimeout, "start mysqld", http.MethodPost, "start", nil)
	return err
}

// StartByOperator starts a mysqld that was shut down, at the operator's request; one that
// runs is let be. One that the sidecar holds is not started: ErrRefused.
func (s Supervised) StartByOperator(ctx context.Context) (Status, error) {
	return s.call(ctx, requestTimeout, "start mysqld", http.MethodPost, "wake", nil)
}

// call asks for op. An error says what was to be done.
func (s Supervised) call(ctx context.Context, timeout time.Duration, what, method, op string, in any) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	st, err := s.roundTrip(ctx, method, op, in)
	if err != nil {
		return Status{}, fmt.Errorf("%s: %w", what, err)
	}
	return st, nil
}

func (s Supervised) roundTrip(ctx context.Context, method, op string, in any) (Status, error) {
	code, data, err := unixhttp.Ask(ctx, s.Socket, method, "/v1/"+op, in)
	switch {
	case err != nil && ctx.Err() != nil:
		return Status{}, err
	case err != nil:
		return Status{}, fmt.Errorf("%w: %w; check that `resilver supervise` is running with the same state_dir", ErrUnreachable, err)
	case code != http.StatusOK:
		return Status{}, decodeErrorResponse(code, data)
	}
	var st Status
	if err := json.Unmarshal(data, &st); err != nil {
		return Status{}, fmt.Errorf("read the supervisor's answer: %w", err)
	}
	st.Outdated = !st.SupportsRenamePlan
	return st, nil
}

// remoteError is an error that crossed the socket, with its kind.
type remoteError struct {
	text string
	kind error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }

func decodeErrorResponse(code int, data []byte) error {
	var w errorResponse
	if err := json.Unmarshal(data, &w); err != nil || w.Error == "" {
		return fmt.Errorf("the supervisor answered with HTTP status %d", code)
	}
	switch w.Code {
	case "refused":
		return &remoteError{text: w.Error, kind: ErrRefused}
	case "other-process":
		return &remoteError{text: w.Error, kind: ErrOtherProcess}
	}
	return errors.New(w.Error)
}
