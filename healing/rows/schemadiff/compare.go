package schemadiff

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Comparison compares a running replica's schema with the primary's.
type Comparison struct {
	Timeout time.Duration // for the replica to reach the position of the primary's snapshot
	Primary func(context.Context) (model.SchemaSnapshot, error)
	Replica func(context.Context) (model.SchemaSnapshot, error)
	Observe func(context.Context) (state.Observation, error) // probes the replica
}

// An object counts as missing only if several checks in a row agree, because a table can be dropped and recreated with
// the same definition between two snapshots.
const (
	checksToConfirm = 5
	checkPause      = time.Second
)

// Missing returns the schema objects, such as tables, that the replica lacks or defines differently from the primary's
// snapshot. It checks up to checksToConfirm times, each time after the replica has caught up. It returns only the
// objects that were missing every time. It ignores objects that change on the primary meanwhile.
func (c *Comparison) Missing(ctx context.Context, snapshot model.SchemaSnapshot) (missing []string, err error) {
	for i := range checksToConfirm {
		if i > 0 {
			if err := retry.Wait(ctx, checkPause); err != nil {
				return nil, err
			}
		}
		if err := c.awaitCaughtUp(ctx, snapshot); err != nil {
			return nil, err
		}

		replica, err := c.Replica(ctx)
		if err != nil || len(snapshot.Missing(replica)) == 0 {
			return nil, err
		}
		later, err := c.Primary(ctx)
		if err != nil {
			return nil, err
		}

		missingNow := snapshot.UnchangedIn(later).Missing(replica)
		if i > 0 {
			missingNow = slices.DeleteFunc(missingNow, func(object string) bool { return !slices.Contains(missing, object) })
		}
		if len(missingNow) == 0 {
			return nil, nil
		}
		missing = missingNow
		snapshot = later
	}
	return missing, nil
}

// awaitCaughtUp waits until the replica has executed all GTIDs of the primary's snapshot.
func (c *Comparison) awaitCaughtUp(ctx context.Context, snapshot model.SchemaSnapshot) error {
	return retry.Until(ctx, c.Timeout, 250*time.Millisecond, func() (bool, error) {
		replica, err := c.Observe(ctx)
		if err != nil {
			return false, err
		}

		behind, err := state.ErrantGTIDs(snapshot.Executed, snapshot.ServerID, replica)
		if err == nil && behind != "" {
			err = fmt.Errorf("the replica is behind the primary and lacks %s", gtids.Abbreviate(behind))
		}
		return err == nil, err
	})
}
