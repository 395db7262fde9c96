package archive

import (
	"context"

	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// maxSpanTransactions bounds the work of Span. Each session can have only one commit waiting for a semi-sync
// acknowledgement, so a failed primary cannot have left more than it had sessions.
const maxSpanTransactions = 20_000

// Span returns the times of the first and the last transaction that changes data, the GTIDs of all such transactions,
// and the time of a shutdown after them. This helps to tell whether they are commits that were still waiting for a
// semi-sync acknowledgement when the primary failed. The result is zero if no transaction changes data, or if there are
// too many to be such commits.
func (e *ErrantTransactions) Span(ctx context.Context) (span state.WriteSpan, err error) {
	if len(e.transactions) > maxSpanTransactions {
		return span, nil
	}

	var withData []binlog.Transaction
	for _, t := range e.transactions {
		effect, err := e.effectOf(ctx, t)
		if err != nil {
			return state.WriteSpan{}, err
		}
		if effect.Dataless {
			continue
		}

		at, err := binlog.TimeOf(t)
		if err != nil {
			return state.WriteSpan{}, err
		}
		if len(withData) == 0 || at.Before(span.First) {
			span.First = at
		}
		if at.After(span.Last) {
			span.Last = at
		}
		withData = append(withData, t)
	}

	if len(withData) == 0 {
		return span, nil
	}
	if span.ShutdownAt, err = binlog.ShutdownAfter(withData[len(withData)-1]); err != nil {
		return state.WriteSpan{}, err
	}
	span.GTIDs, err = binlog.SetOf(withData)
	return span, err
}
