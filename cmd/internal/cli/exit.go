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
	exitSuccess     = 0
	exitFailed      = 1
	exitUsage       = 2
	exitRefused     = 3
	exitUnreachable = 4
	// Of a start guard that does not understand what it is asked: its unit fails then,
	// and is not skipped without a word, as with every other code.
	exitStartGuardUsage = 255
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

// reportExit says what went wrong, a line for each problem, and returns the exit
// code: the only place that knows them. Where JSON is asked for and none was
// printed, the error is the answer.
func (a *app) reportExit(err error) int {
	if err == nil {
		return exitSuccess
	}
	failure := toAdminError(err)
	if !hasErrorType[reportedError](err) {
		if a.wantsJSON() && !a.jsonPrinted {
			if err := a.printJSON(failure); err != nil {
				safeFprintf(a.Stderr, "resilver: %v\n", err)
			}
		}
		a.printError(err)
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

// printError writes an error to stderr, a line for each that it is made of.
func (a *app) printError(err error) {
	for _, one := range errorLines(err) {
		safeFprintf(a.Stderr, "resilver: %s\n", one)
	}
}

// errorLines are the texts of an error's problems, or of the errors that were joined to it, else
// its own: line breaks in it are somebody else's.
func errorLines(err error) (out []string) {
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
			raw, out = append(raw, one.Error()), append(out, errorLines(one)...)
		}
	}
	before, whole := strings.CutSuffix(err.Error(), strings.Join(raw, "\n"))
	if !whole || len(out) == 0 {
		return []string{err.Error()}
	}
	out[0] = before + out[0]
	return out
}

// toAdminError is an error in the words of the wire.
func toAdminError(err error) *admin.Error {
	failure := &admin.Error{Code: admin.CodeFailed, Message: err.Error()}
	switch {
	case hasErrorType[*usageError](err), hasErrorType[config.Problems](err):
		failure.Code = admin.CodeUsage
	case hasErrorType[*admin.UnreachableError](err), errors.Is(err, service.ErrUnreachable):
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

func hasErrorType[E error](err error) bool {
	_, is := errors.AsType[E](err)
	return is
}
