package cli

import (
	"errors"
	"strings"

	"resilver/config"
	"resilver/healing/node/service"
	"resilver/watchdog/admin"
)

// The exit codes.
const (
	exitDone        = 0
	exitFailed      = 1
	exitUsage       = 2
	exitRefused     = 3
	exitUnreachable = 4
	// Of a start guard that does not understand what it is asked: its unit fails then,
	// and is not skipped without a word, as with every other code.
	exitUnread = 255
)

// codeUnreachable is for a daemon that gave no answer, and so no code.
const codeUnreachable admin.Code = "unreachable"

// usageError is a command line or a configuration that makes no sense.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// reportedError is an error that the command has already shown in full.
type reportedError struct{ error }

func (e reportedError) Unwrap() error { return e.error }

// exit says what went wrong, a line for each problem, and returns the exit
// code: the only place that knows them. Where JSON is asked for and none was
// printed, the error is the answer.
func (a *app) exit(err error) int {
	if err == nil {
		return exitDone
	}
	failure := failureOf(err)
	if !is[reportedError](err) {
		if a.json() && !a.answered {
			if err := a.printJSON(failure); err != nil {
				say(a.Stderr, "resilver: %v\n", err)
			}
		}
		a.complain(err)
	}
	switch failure.Code {
	case admin.CodeUsage:
		return exitUsage
	case admin.CodeRefused:
		return exitRefused
	case codeUnreachable:
		return exitUnreachable
	}
	return exitFailed
}

// complain writes an error to stderr, a line for each that it is made of.
func (a *app) complain(err error) {
	for _, one := range parts(err) {
		say(a.Stderr, "resilver: %s\n", one)
	}
}

// parts are the texts of an error's problems, or of the errors that were joined to it, else
// its own: line breaks in it are somebody else's.
func parts(err error) (out []string) {
	var problems config.Problems
	var joined interface{ Unwrap() []error }
	var raw []string
	switch {
	case errors.As(err, &problems):
		for _, p := range problems {
			raw, out = append(raw, p.String()), append(out, p.String())
		}
	case errors.As(err, &joined):
		for _, one := range joined.Unwrap() {
			raw, out = append(raw, one.Error()), append(out, parts(one)...)
		}
	}
	before, whole := strings.CutSuffix(err.Error(), strings.Join(raw, "\n"))
	if !whole || len(out) == 0 {
		return []string{err.Error()}
	}
	out[0] = before + out[0]
	return out
}

// failureOf is an error in the words of the wire.
func failureOf(err error) *admin.Error {
	failure := &admin.Error{Code: admin.CodeFailed, Message: err.Error()}
	switch {
	case is[*usageError](err), is[config.Problems](err):
		failure.Code = admin.CodeUsage
	case is[*admin.UnreachableError](err), errors.Is(err, service.ErrUnreachable):
		failure.Code = codeUnreachable
	case errors.Is(err, service.ErrRefused):
		failure.Code = admin.CodeRefused
	default:
		if no, is := errors.AsType[*admin.Error](err); is {
			failure.Code, failure.Guards = no.Code, no.Guards
		}
	}
	return failure
}

func is[E error](err error) bool {
	_, is := errors.AsType[E](err)
	return is
}
