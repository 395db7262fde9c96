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

// ContinuesAs reports whether a transaction that was seen later may be the same one. A transaction that has only read
// cannot be told from the next one that its session starts within the same second.
func (t Transaction) ContinuesAs(later Transaction) bool {
	return t.Session == later.Session && t.Started == later.Started && (!t.HasWritten || t.ID == later.ID)
}
