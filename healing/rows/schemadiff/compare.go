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

// Comparison holds a running replica against the primary.
type Comparison struct {
	Timeout time.Duration // for the replica to have what the primary had
	Primary func(context.Context) (model.SchemaSnapshot, error)
	Replica func(context.Context) (model.SchemaSnapshot, error)
	Observe func(context.Context) (state.Observation, error) // the replica
}

// A lack is believed once so many looks in a row, with pauses, have found the
// same: a table can be made again between two looks, exactly as it was.
const (
	checksToConfirm = 5
	checkPause      = time.Second
)

// Missing is what the replica lacks of what the primary had in a first look and
// has still.
func (l *Comparison) Missing(ctx context.Context, first model.SchemaSnapshot) (missing []string, err error) {
	for i := range checksToConfirm {
		if i > 0 {
			if err := retry.Wait(ctx, checkPause); err != nil {
				return nil, err
			}
		}
		if err := l.awaitCaughtUp(ctx, first); err != nil {
			return nil, err
		}
		there, err := l.Replica(ctx)
		if err != nil || len(first.Missing(there)) == 0 {
			return nil, err
		}
		later, err := l.Primary(ctx)
		if err != nil {
			return nil, err
		}
		now := first.Stable(later).Missing(there)
		if i > 0 {
			now = slices.DeleteFunc(now, func(what string) bool { return !slices.Contains(missing, what) })
		}
		if missing, first = now, later; len(missing) == 0 {
			return nil, nil
		}
	}
	return missing, nil
}

// awaitCaughtUp waits until the replica has all that the primary had executed.
func (l *Comparison) awaitCaughtUp(ctx context.Context, first model.SchemaSnapshot) error {
	return retry.Until(ctx, l.Timeout, 250*time.Millisecond, func() (bool, error) {
		replica, err := l.Observe(ctx)
		if err != nil {
			return false, err
		}
		behind, err := state.ErrantGTIDs(first.Executed, first.ServerID, replica)
		if err == nil && behind != "" {
			err = fmt.Errorf("the replica is behind the primary and lacks %s", gtids.Abbreviate(behind))
		}
		return err == nil, err
	})
}
