package model

import "time"

// Transaction is a client's open transaction.
type Transaction struct {
	Session    uint64
	ID         string        // unique only once it has written
	Started    string        // as the server shows it, in whole seconds
	Age        time.Duration // in whole seconds
	HasWritten bool
}

// ContinuesAs reports whether t and other may be the same transaction. other must have been observed after t. The
// answer is certain only if t has written data, because only then is its ID unique. Otherwise t looks the same as the
// next transaction that its session starts within the same second.
func (t Transaction) ContinuesAs(other Transaction) bool {
	return t.Session == other.Session && t.Started == other.Started && (!t.HasWritten || t.ID == other.ID)
}
