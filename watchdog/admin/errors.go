package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
)

// Code classifies an [Error].
type Code string

// The values of Code, as they appear in JSON.
const (
	CodeUsage    Code = "usage"     // the request is invalid, such as for an unknown node
	CodeDenied   Code = "denied"    // the caller is not authorized
	CodeRefused  Code = "refused"   // a safety check failed
	CodeNoQuorum Code = "no-quorum" // the outcome is unknown; try again
	CodeTimeout  Code = "timeout"
	CodeBusy     Code = "busy" // too many requests at once
	CodeFailed   Code = "failed"
)

// Error is a rejected or failed request. A Daemon returns it, the server sends it as JSON, and the Client returns it
// to its caller.
type Error struct {
	Code    Code          `json:"code"`
	Message string        `json:"error"`
	Guards  []model.Guard `json:"guards" api:"always"` // for a refusal: the safety checks that did not pass
}

func (e *Error) Error() string { return e.Message }

func (e *Error) guardIDs() []string {
	ids := make([]string, len(e.Guards))
	for i, g := range e.Guards {
		ids[i] = g.ID
	}
	return ids
}

// Refuse returns the error for a request that safety checks do not allow. It lists the checks in guards that do not
// pass, with their reasons.
func Refuse(guards []model.Guard) *Error {
	failing := model.Failing(guards)
	reasons := make([]string, len(failing))
	for i, guard := range failing {
		reasons[i] = guard.ID + ": " + guard.Reason
	}

	noun := "guard"
	if len(failing) > 1 {
		noun = "guards"
	}
	return &Error{
		Code:    CodeRefused,
		Guards:  failing,
		Message: fmt.Sprintf("refused by %d %s: %s", len(failing), noun, strings.Join(reasons, "; ")),
	}
}

// UsageErrorf returns an error for an invalid request.
func UsageErrorf(format string, args ...any) *Error {
	return &Error{Code: CodeUsage, Message: fmt.Sprintf(format, args...)}
}

// toError converts any error of a Daemon into the Error that is sent to the client.
func toError(err error) *Error {
	var apiErr *Error
	var refusal *model.Refusal
	switch {
	case errors.As(err, &apiErr):
		return apiErr

	case errors.As(err, &refusal):
		guard := model.Guard{
			ID:      refusal.Guard,
			Verdict: model.Fail,
			Reason:  refusal.Reason,
			Hint:    policy.GuardHint(refusal.Guard),
		}
		return &Error{Code: CodeRefused, Message: refusal.Error(), Guards: []model.Guard{guard}}

	case errors.Is(err, model.ErrNoQuorum):
		guard := model.Guard{
			ID:      "lease",
			Verdict: model.Unknown,
			Want:    "a Raft leader",
			Reason:  err.Error(),
			Hint:    policy.GuardHint("lease"),
		}
		return &Error{Code: CodeNoQuorum, Message: err.Error() + "; " + noQuorumHint, Guards: []model.Guard{guard}}

	case errors.Is(err, context.DeadlineExceeded):
		return &Error{Code: CodeTimeout, Message: err.Error()}
	}
	return &Error{Code: CodeFailed, Message: err.Error()}
}

const noQuorumHint = "start the unreachable sidecars (`resilver status`): quorum needs a majority of them"

// httpStatus returns the HTTP status for the error's code.
func (e *Error) httpStatus() int {
	switch e.Code {
	case CodeUsage:
		return http.StatusBadRequest
	case CodeDenied:
		return http.StatusForbidden
	case CodeRefused:
		return http.StatusConflict
	case CodeNoQuorum, CodeBusy:
		return http.StatusServiceUnavailable
	case CodeTimeout:
		return http.StatusGatewayTimeout
	}
	return http.StatusInternalServerError
}

// RefusedError returns the error for a valid command that cannot be carried out in the current state.
func RefusedError(message string) error { return &Error{Code: CodeRefused, Message: message} }
