package binlog

import (
	"context"
	"io"

	"resilver/watchdog/gtidset"
)

// ReplaySource yields the transactions that a restore applies to a backup, in order and in pieces.
type ReplaySource interface {
	// Next writes the next piece to w: a format description event and one or more complete transactions, without the
	// magic number. Further format description events may come between the transactions. The error is io.EOF if there
	// is no further piece. After any other error, what was written must not be applied.
	Next(ctx context.Context, w io.Writer) (Piece, error)
}

// Piece describes what one call of [ReplaySource.Next] has written.
type Piece struct {
	Name         string      // for messages
	Number       int         // by which the source knows it
	Executed     gtidset.Set // of the backup, once this piece and all earlier ones are applied
	Transactions int
}
