package ledger

import (
	"database/sql/driver"
	"errors"
	"net"
	"slices"

	"github.com/go-sql-driver/mysql"
)

// Outcome is what a client knows about one of its writes.
type Outcome string

const (
	// Acknowledged means that the commit returned OK. A row that is missing afterwards is data loss.
	Acknowledged Outcome = "acknowledged"
	// Failed means that the write was never sent, or that the server rejected it before the commit.
	Failed Outcome = "failed"
	// Unknown means that the row may or may not exist, as after a timeout or a lost connection.
	Unknown Outcome = "unknown"
)

// rejectionErrors are server errors that rule out a commit. Other errors, such as that of a killed session, can also
// arrive after the transaction has reached the binary log.
var rejectionErrors = []uint16{
	1040, // ER_CON_COUNT_ERROR
	1045, // ER_ACCESS_DENIED_ERROR
	1062, // ER_DUP_ENTRY
	1205, // ER_LOCK_WAIT_TIMEOUT
	1213, // ER_LOCK_DEADLOCK
	1290, // ER_OPTION_PREVENTS_STATEMENT, from a read-only server
}

func classifyOutcome(err error) Outcome {
	if err == nil {
		return Acknowledged
	}

	serverErr, isServerErr := errors.AsType[*mysql.MySQLError](err)
	rejected := isServerErr && slices.Contains(rejectionErrors, serverErr.Number)

	// A driver may return ErrBadConn only if the server cannot have run the statement.
	netErr, isNetErr := errors.AsType[*net.OpError](err)
	neverSent := errors.Is(err, driver.ErrBadConn) || (isNetErr && netErr.Op == "dial")

	if rejected || neverSent {
		return Failed
	}
	return Unknown
}
