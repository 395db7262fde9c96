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

// Supervised is a [Service] that controls mysqld through the Unix socket of a [Supervisor].
type Supervised struct{ Socket string }

// Status asks the supervisor for the state of mysqld.
func (s Supervised) Status(ctx context.Context) (Status, error) {
	return s.call(ctx, requestTimeout, "query the supervisor", http.MethodGet, "status", nil)
}

// OperatorActive reports whether an operator has shut mysqld down and not started it again. If so, reason says that in
// words for the user.
func (s Supervised) OperatorActive(ctx context.Context) (active bool, reason string, err error) {
	status, err := s.Status(ctx)
	switch {
	case err != nil:
		return false, "", err
	case status.StoppedByOperator == nil && !status.Running:
		return false, "", errors.New("the supervisor is older than the sidecar and cannot tell whether an operator shut mysqld down: restart the supervisor")
	case status.StoppedByOperator == nil || !*status.StoppedByOperator:
		return false, "", nil
	}
	return true, "it was shut down and has not been restarted", nil
}

// InhibitStart tells the supervisor not to start mysqld.
func (s Supervised) InhibitStart(ctx context.Context) error {
	_, err := s.call(ctx, requestTimeout, "block mysqld restarts", http.MethodPost, "hold", nil)
	return err
}

// Stop asks the supervisor to stop mysqld's process p, and waits until p has exited. It fails if the supervisor is
// running another process than p, or if the shutdown stalls.
func (s Supervised) Stop(ctx context.Context, p *Process, mode StopMode) error {
	return watchShutdown(ctx, p, ShutdownStallTimeout, func(ctx context.Context) error { return s.stop(ctx, p, mode) })
}

// stop sends the supervisor a request to stop p, waits until p has exited, and removes the sockets that p has left.
func (s Supervised) stop(ctx context.Context, p *Process, mode StopMode) error {
	req := stopRequest{PID: p.PID, StartTicks: p.StartTicks, Mode: mode}
	if _, err := s.call(ctx, maxWaitTimeout, "stop mysqld", http.MethodPost, "stop", req); err != nil {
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

// Start asks the supervisor to allow restarts again, and to start mysqld unless it is running. The supervisor first
// checks that a start is safe. If it is not, Start fails with [ErrRefused]. The supervisor then keeps repeating that
// check, and starts mysqld once the check passes.
func (s Supervised) Start(ctx context.Context) error {
	_, err := s.call(ctx, requestTimeout, "start mysqld", http.MethodPost, "start", nil)
	return err
}

// StartByOperator starts mysqld on an operator's command, unless it is running. It fails with [ErrRefused] while the
// sidecar is keeping mysqld stopped.
func (s Supervised) StartByOperator(ctx context.Context) (Status, error) {
	return s.call(ctx, requestTimeout, "start mysqld", http.MethodPost, "wake", nil)
}

// call sends a request for op to the supervisor, and returns the resulting status. Errors are prefixed with action.
func (s Supervised) call(ctx context.Context, timeout time.Duration, action, method, op string, body any) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	status, err := s.roundTrip(ctx, method, op, body)
	if err != nil {
		return Status{}, fmt.Errorf("%s: %w", action, err)
	}
	return status, nil
}

// roundTrip sends one HTTP request for op to the supervisor's socket, and decodes the status or the error in the
// response.
func (s Supervised) roundTrip(ctx context.Context, method, op string, body any) (Status, error) {
	code, response, err := unixhttp.Request(ctx, s.Socket, method, "/v1/"+op, body)
	switch {
	case err != nil && ctx.Err() != nil:
		return Status{}, err
	case err != nil:
		return Status{}, fmt.Errorf("%w: %w; check that `resilver supervise` is running with the same state_dir", ErrUnreachable, err)
	case code != http.StatusOK:
		return Status{}, decodeErrorResponse(code, response)
	}

	var status Status
	if err := json.Unmarshal(response, &status); err != nil {
		return Status{}, fmt.Errorf("read the supervisor's answer: %w", err)
	}
	status.Outdated = !status.SupportsRenamePlan
	return status, nil
}

// remoteError is an error message from the supervisor. It wraps kind, so that errors.Is works across the socket.
type remoteError struct {
	text string
	kind error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }

// decodeErrorResponse converts a failed response of the supervisor to an error.
func decodeErrorResponse(httpStatus int, body []byte) error {
	var response errorResponse
	if err := json.Unmarshal(body, &response); err != nil || response.Error == "" {
		return fmt.Errorf("the supervisor answered with HTTP status %d", httpStatus)
	}

	switch response.Code {
	case "refused":
		return &remoteError{text: response.Error, kind: ErrRefused}
	case "other-process":
		return &remoteError{text: response.Error, kind: ErrOtherProcess}
	}
	return errors.New(response.Error)
}
