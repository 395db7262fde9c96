package gtids

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// ErrantCheck is what a server holds, by its server_id, and what of that the primary
// turned out not to have.
type ErrantCheck struct {
	Set      string
	ServerID uint32
	Errant   string
	Err      error
}

// FindErrant finds what of each claim the primary does not have, even after the
// primary was read again for up to patience: a difference that passes was only
// a race between two reads. All are confirmed at once, by the same reads.
func FindErrant(ctx context.Context, claims []*ErrantCheck, primary state.Observation, patience time.Duration, again func(context.Context) (model.PeerState, error)) {
	deadline := time.Now().Add(patience)
	for _, c := range claims {
		c.Errant = c.Set
	}
	for {
		var open []*ErrantCheck
		for _, c := range claims {
			if c.Errant, c.Err = state.ErrantGTIDs(c.Errant, c.ServerID, primary); c.Err == nil && c.Errant != "" {
				open = append(open, c)
			}
		}
		if len(open) == 0 || !time.Now().Before(deadline) {
			return
		}
		claims = open
		err := retry.Wait(ctx, min(500*time.Millisecond, patience/4))
		var state model.PeerState
		if err == nil {
			state, err = again(ctx)
		}
		if err != nil {
			for _, c := range claims {
				c.Err = fmt.Errorf("recheck the GTID difference against the primary: %w", err)
			}
			return
		}
		primary = state.Observation
	}
}
