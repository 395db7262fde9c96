package peer

import (
	"context"
	"errors"
	"net/http"

	"resilver/watchdog/model"
)

// errorBody is the body of an answer that is an error.
type errorBody struct {
	Code  string `json:"code"`
	Error string `json:"error"`
}

// wireErrors maps the errors that callers branch on to their place on the wire.
var wireErrors = []struct {
	err    error
	code   string
	status int
}{
	{model.ErrTokenAhead, "token-ahead", http.StatusTooEarly},
	{model.ErrTokenStale, "token-stale", http.StatusForbidden},
	{model.ErrRemoved, "removed", http.StatusForbidden},
	{model.ErrNotMember, "no-member", http.StatusForbidden},
	{model.ErrNoQuorum, "no-quorum", http.StatusServiceUnavailable},
	{model.ErrStateChanged, "changed", http.StatusConflict},
	{model.ErrNoDonor, "no-donor", http.StatusConflict},
	{model.ErrChunkTimeout, "too-slow", http.StatusGatewayTimeout},
	{model.ErrChunkTooLarge, "too-large", http.StatusRequestEntityTooLarge},
	{model.ErrPrimaryKeyChanged, "other-key", http.StatusConflict},
	{model.ErrRowsNotRepairable, "no-rows", http.StatusConflict},
	{model.ErrNotPrimary, "not-primary", http.StatusConflict},
	{errArbiter, "arbiter", http.StatusForbidden},
	{errNotReady, "not-ready", http.StatusServiceUnavailable},
	{errBadRequest, "bad-request", http.StatusBadRequest},
	{context.DeadlineExceeded, "deadline", http.StatusGatewayTimeout},
}

var (
	errNotReady   = errors.New("sidecar is starting")
	errBadRequest = errors.New("bad request")
)

// encodeError finds an error's status and wire form.
func encodeError(err error) (int, errorBody) {
	for _, m := range wireErrors {
		if errors.Is(err, m.err) {
			return m.status, errorBody{Code: m.code, Error: err.Error()}
		}
	}
	return http.StatusInternalServerError, errorBody{Code: "failed", Error: err.Error()}
}

// RemoteError is another node's answer that something went wrong there. It
// unwraps to the watchdog error it stands for, where it stands for one.
type RemoteError struct {
	Node    string // name or address that was asked
	Status  int    // HTTP status
	Message string
	err     error
}

func (e *RemoteError) Error() string { return e.Node + " answered: " + e.Message }

// Answer is what the other node said.
func (e *RemoteError) Answer() string { return e.Message }
func (e *RemoteError) Unwrap() error  { return e.err }

func newRemoteError(node string, status int, p errorBody) *RemoteError {
	out := &RemoteError{Node: node, Status: status, Message: p.Error}
	if out.Message == "" {
		out.Message = http.StatusText(status)
	}
	for _, m := range wireErrors {
		if p.Code == m.code {
			out.err = m.err
		}
	}
	return out
}
