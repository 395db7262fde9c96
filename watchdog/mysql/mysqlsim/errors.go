package mysqlsim

import (
	"errors"
	"fmt"
)

// Error is an error that the server sends to a client.
type Error struct {
	Number  uint16
	Message string
}

func (e *Error) Error() string { return fmt.Sprintf("error %d: %s", e.Number, e.Message) }

// ErrDisconnect, returned by a hook, makes the server drop the client's connection.
var ErrDisconnect = errors.New("connection dropped")

var (
	errInterrupted     = &Error{1317, "Query execution was interrupted"}
	errLockWaitTimeout = &Error{1205, "Lock wait timeout exceeded; try restarting transaction"}
	errNeedsSuper      = &Error{1227, "Access denied; you need (at least one of) the SUPER privilege(s) for this operation"}
)

func sqlError(number uint16, format string, args ...any) error {
	return &Error{number, fmt.Sprintf(format, args...)}
}

// unknown returns the error for something that is not modelled. Every error that is no *Error counts as such.
func unknown(format string, args ...any) error {
	return fmt.Errorf("not simulated: "+format, args...)
}

// asError returns the error that a client receives for err, and whether a real server would send it too.
func asError(err error) (sent *Error, modelled bool) {
	if sent, modelled = errors.AsType[*Error](err); modelled {
		return sent, true
	}
	return &Error{1235, err.Error()}, false
}
