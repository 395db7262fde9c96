package binlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// Query says which transactions are looked for.
type Query struct {
	Match func(gtid string) bool
	// NoneBefore says that none of them is before a file that begins with that
	// set of all before it.
	NoneBefore func(head string) (bool, error)
}

// Find looks for transactions in a log, and returns those that are whole in it,
// in their order. Settled says that the files go back far enough for none to
// be missed: that a file began with a set that the query calls settled. A
// server that runs may write on meanwhile.
func (l Logs) Find(ctx context.Context, q Query) (found []Transaction, settled bool, err error) {
	files, err := l.files()
	if err != nil {
		return nil, false, fmt.Errorf("list logs: %w", err)
	}
	var scans []fileSummary
	var next *fileSummary
	for i := len(files) - 1; i >= 0 && !settled; i-- {
		s, err := summarizeFile(files[i], l.Relay, next, q.Match)
		if err == nil {
			err = ctx.Err()
		}
		if err == nil && s.previousGTIDs != nil {
			settled, err = q.NoneBefore(*s.previousGTIDs)
		}
		if err != nil {
			return nil, false, err
		}
		scans = append(scans, s)
		next = &s
	}
	slices.Reverse(scans)
	found, err = assembleTransactions(scans, l.Relay)
	return found, settled, err
}

// assembleTransactions goes through the same bytes once more, forward.
func assembleTransactions(scans []fileSummary, relay bool) ([]Transaction, error) {
	g := transactionAssembler{}
	for _, s := range scans {
		g.file, g.wanted = s.file, s.wanted
		if _, err := walk(s.file, relay, s.extent.end, g.addEvent); err != nil {
			return nil, fmt.Errorf("read a log: %w", err)
		}
	}
	return g.found, nil
}

// Check reads a file that Extract wrote, and returns the set of its transactions, each of
// which is whole, and their number.
func Check(flavor, path string) (set string, n int, err error) {
	s, err := summarizeFile(path, true, nil, func(string) bool { return true })
	if err != nil {
		return "", 0, err
	}
	whole, err := assembleTransactions([]fileSummary{s}, true)
	switch {
	case err != nil:
		return "", 0, err
	case len(whole) != s.extent.gtids:
		return "", 0, fmt.Errorf("%s: only %d of %d transactions are complete", path, len(whole), s.extent.gtids)
	case len(whole) == 0:
		return "", 0, errors.New(path + " contains no transactions")
	}
	set, err = SetOf(flavor, whole)
	return set, len(whole), err
}
