package compare

import (
	"context"
	"errors"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// The primary sends a transaction to its replicas before it commits it. While that commit waits, usually for a
// semi-sync acknowledgement, a live replica has rows that the primary does not show, and neither side changes.

// commitTimeout is how long a comparison waits for the primary to commit what the local server has applied.
const commitTimeout = 5 * time.Second

// errUncommitted means that the local server is ahead of the primary's committed transactions.
var errUncommitted = errors.New("the primary has not committed transactions that this replica has already applied; " +
	"run `resilver status` to see why its commits are waiting")

// dismissUncommitted compares the ranges once more, after the primary has committed everything that the local server
// has applied. It drops those that match now. confirmed are the ranges whose checksums have not changed on either
// server, and changed are the others.
func (c *Comparison) dismissUncommitted(ctx context.Context, found []Difference) (confirmed, changed []Difference, err error) {
	if c.opts.Executed == nil || len(found) == 0 {
		return found, nil, nil
	}
	if err := c.awaitPrimaryCommits(ctx, found[0].Range()); err != nil {
		return nil, nil, err
	}
	again, err := c.compareOnce(ctx, Ranges(found))
	if err != nil {
		return nil, nil, err
	}

	previous := byRangeID(found)
	for _, d := range again {
		if d.sameChecksums(previous[d.rangeID()]) {
			confirmed = append(confirmed, d)
		} else {
			changed = append(changed, d)
		}
	}
	return confirmed, changed, nil
}

// awaitPrimaryCommits waits until the primary has committed those of its own transactions that the local server has
// applied by now. Transactions from other servers do not count, because they may be errant. The primary reports its
// position with the checksum of anyRange. The error is a *BlockedError after commitTimeout.
func (c *Comparison) awaitPrimaryCommits(ctx context.Context, anyRange model.TableRange) error {
	applied, err := c.opts.Executed(ctx)
	if err != nil {
		return &InconclusiveError{err}
	}

	request := model.ChecksumRequest{
		Ranges: []model.TableRange{anyRange},
		Hash:   model.HashCRC,
		// MariaDB would otherwise report the end of its binary log, which includes the waiting commits.
		AllowLaterPosition: gtidset.IsMySQL(applied),
	}
	return retry.Until(ctx, commitTimeout, retryPause, func() (bool, error) {
		response, err := c.query(ctx, request)
		if err != nil {
			return true, &InconclusiveError{err}
		}
		// Lost, unlike Subtract, ignores a MariaDB domain that the primary has deleted.
		waiting, err := gtidset.Lost(state.WrittenSince(applied, c.opts.PrimaryServer, response.Position), response.Position)
		if err != nil || waiting == "" {
			return true, err
		}
		return false, &BlockedError{errUncommitted}
	})
}
