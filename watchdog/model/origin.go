package model

// TransactionOrigin is a transaction, and when the server that wrote it first did so, by that server's
// clock and in microseconds. Two transactions of one name that were made at different times
// are of different histories.
type TransactionOrigin struct {
	GTID string `json:"gtid"`
	At   int64  `json:"at"`
	// Digest identifies the transaction's content. It is set only if At is too coarse to rule out
	// a reset of the binary logs; older releases never set it.
	Digest string `json:"digest,omitempty"`
}
