package peer

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"resilver/watchdog/model"
)

var (
	errNotReady   = errors.New("sidecar is starting")
	errBadRequest = errors.New("bad request")
)

// errorBody is the JSON body of an error response.
type errorBody struct {
	Code  string `json:"code"`
	Error string `json:"error"`
}

// wireErrors gives a code and an HTTP status to each error that callers test for, so that errors.Is works across nodes.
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

// encodeError returns the HTTP status and the response body for a handler's error.
func encodeError(err error) (int, errorBody) {
	for _, known := range wireErrors {
		if errors.Is(err, known.err) {
			return known.status, errorBody{Code: known.code, Error: err.Error()}
		}
	}
	return http.StatusInternalServerError, errorBody{Code: "failed", Error: err.Error()}
}

// RemoteError is an error response from another node. If the response has a known code, it unwraps to the matching
// error, such as [model.ErrNoQuorum].
type RemoteError struct {
	Node    string // the name or address that the request was sent to
	Status  int    // the HTTP status
	Message string
	err     error
}

func (e *RemoteError) Error() string { return e.Node + " answered: " + e.Message }

// Answer returns the other node's error message, without the node's name.
func (e *RemoteError) Answer() string { return e.Message }

func (e *RemoteError) Unwrap() error { return e.err }

// newRemoteError converts another node's error response to a [*RemoteError]. If the response has a known error code,
// the result wraps the matching sentinel error.
func newRemoteError(node string, status int, body errorBody) *RemoteError {
	remote := &RemoteError{Node: node, Status: status, Message: body.Error}
	if remote.Message == "" {
		remote.Message = http.StatusText(status)
	}

	for _, known := range wireErrors {
		if body.Code == known.code {
			remote.err = known.err
		}
	}
	return remote
}

// readRemoteError converts an error response to a [*RemoteError]. If the body is malformed, only the status is used.
func readRemoteError(node string, resp *http.Response) error {
	var body errorBody
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&body); err != nil {
		body = errorBody{}
	}
	return newRemoteError(node, resp.StatusCode, body)
}
