package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// Query selects the transactions that [Logs.Find] returns.
type Query struct {
	Match func(gtid string) bool
	// NoneBefore gets the set of all GTIDs before a file, and reports whether the search can stop at that file.
	NoneBefore func(previousGTIDs string) (bool, error)
}

// Find returns the complete transactions that match the query, in log order. It searches from the newest file
// backwards, until Query.NoneBefore says that no match can precede a file. reachedStart is false if the files ran out
// first, so that matching transactions may have been purged. The server may keep writing meanwhile.
//
// Transactions in an encrypted log can be read only until ctx ends, and by one goroutine at a time.
func (l Logs) Find(ctx context.Context, q Query) (found []Transaction, reachedStart bool, err error) {
	files, err := l.files()
	if err != nil {
		return nil, false, fmt.Errorf("list logs: %w", err)
	}

	var summaries []fileSummary
	var next *fileSummary
	for i := len(files) - 1; i >= 0 && !reachedStart; i-- {
		summary, err := summarizeFile(l.opener(ctx), files[i], l.Relay, next, q.Match)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return nil, false, err
		}
		if summary.previousGTIDs != nil {
			if reachedStart, err = q.NoneBefore(*summary.previousGTIDs); err != nil {
				return nil, false, err
			}
		}
		summaries = append(summaries, summary)
		next = &summary
	}

	slices.Reverse(summaries)
	found, err = assembleTransactions(l.opener(ctx), summaries, l.Relay)
	return found, reachedStart, err
}

// assembleTransactions returns the complete transactions among those that the summaries list as wanted. The summaries
// come from a first pass over the logs, and must be ordered oldest first. Each file is read again, but only as far as
// that pass got.
func assembleTransactions(o opener, summaries []fileSummary, relay bool) ([]Transaction, error) {
	assembler := transactionAssembler{relay: relay}
	shared := &window{opener: o}
	for _, summary := range summaries {
		assembler.decrypted = nil
		if summary.extent.encrypted {
			assembler.decrypted = &decryptedLog{window: shared, stoppedAt: summary.stoppedAt}
		}
		assembler.file = summary.file
		assembler.wanted = summary.wanted
		if _, err := walk(o, summary.file, relay, summary.extent.end, assembler.addEvent); err != nil {
			return nil, fmt.Errorf("read a log: %w", err)
		}
	}
	return assembler.found, nil
}

// CheckExtracted verifies that every transaction in a file from [Extract] is complete, and returns their GTID set and number.
func CheckExtracted(path string) (set string, n int, err error) {
	summary, err := summarizeFile(opener{}, path, true, nil, func(string) bool { return true })
	if err != nil {
		return "", 0, err
	}

	complete, err := assembleTransactions(opener{}, []fileSummary{summary}, true)
	switch {
	case err != nil:
		return "", 0, err
	case len(complete) != summary.extent.gtids:
		return "", 0, fmt.Errorf("%s: only %d of %d transactions are complete", path, len(complete), summary.extent.gtids)
	case len(complete) == 0:
		return "", 0, errors.New(path + " contains no transactions")
	}

	set, err = SetOf(complete)
	return set, len(complete), err
}
