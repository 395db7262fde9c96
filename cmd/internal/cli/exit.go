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
	// exitStartGuardUsage is for an invalid command line of start-guard. With this code, systemd marks mysqld's unit
	// as failed. With any other, it would silently skip the start.
	exitStartGuardUsage = 255
)

// codeUnreachable is the error code for a sidecar that has not responded, and so has sent no code of its own.
const codeUnreachable admin.Code = "unreachable"

// usageError is an error in the command line or the configuration.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// reportedError is an error that the command has already shown in full.
type reportedError struct{ error }

func (e reportedError) Unwrap() error { return e.error }

// reportExit prints err, if any, and returns the exit code for it. It is the only place that maps errors to exit codes.
// With -o json, it also prints the error to stdout, unless the command has already printed JSON.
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

// printError writes an error to stderr, with one line for each error that it contains.
func (a *app) printError(err error) {
	for _, line := range errorLines(err) {
		safeFprintf(a.Stderr, "resilver: %s\n", line)
	}
}

// errorLines returns the text of err as lines: one for each configuration problem or joined error that err contains.
// Any other error gives a single element, even if its text has line breaks, because those come from untrusted input.
func errorLines(err error) []string {
	var problems config.Problems
	var joined interface{ Unwrap() []error }
	var innerTexts, lines []string
	switch {
	case errors.As(err, &problems):
		for _, problem := range problems {
			innerTexts = append(innerTexts, problem.String())
			lines = append(lines, problem.String())
		}
	case errors.As(err, &joined):
		for _, inner := range joined.Unwrap() {
			innerTexts = append(innerTexts, inner.Error())
			lines = append(lines, errorLines(inner)...)
		}
	}

	// A wrapping error may have added a prefix, which goes on the first line.
	prefix, endsWithInnerTexts := strings.CutSuffix(err.Error(), strings.Join(innerTexts, "\n"))
	if !endsWithInnerTexts || len(lines) == 0 {
		return []string{err.Error()}
	}
	lines[0] = prefix + lines[0]
	return lines
}

// toAdminError converts a non-nil error to the error format of the admin API, whose code determines the exit code.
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
		if adminErr, ok := errors.AsType[*admin.Error](err); ok {
			failure.Code = adminErr.Code
			failure.Guards = adminErr.Guards
		}
	}
	return failure
}

func hasErrorType[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}
