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

// ContinuesAs reports whether later, a transaction that was seen after t, may be the same transaction. The answer is
// certain only if t has written, because only then is its ID unique. Otherwise t cannot be told from the next
// transaction that its session starts within the same second.
func (t Transaction) ContinuesAs(later Transaction) bool {
	return t.Session == later.Session && t.Started == later.Started && (!t.HasWritten || t.ID == later.ID)
}
