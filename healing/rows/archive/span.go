package archive

import (
	"context"

	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// maxSpanTransactions bounds the work of Span. Each session leaves at most one commit waiting.
const maxSpanTransactions = 20_000

// Span returns when the transactions that change data were written. It is zero if there are none, or too many to be the
// commits that a failed primary left waiting.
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
	span.GTIDs, err = binlog.SetOf(e.finder.Self.Flavor, withData)
	return span, err
}
