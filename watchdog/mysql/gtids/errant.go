package gtids

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Claim is what a server holds, by its server_id, and what of that the primary
// turned out not to have.
type Claim struct {
	Set  string
	ID   uint32
	Diff string
	Err  error
}

// errantRule is GTIDBeyond of a server.
type errantRule interface {
	GTIDBeyond(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
}

// Beyond finds what of each claim the primary does not have, even after the
// primary was read again for up to patience: a difference that passes was only
// a race between two reads. All are confirmed at once, by the same reads.
func Beyond(ctx context.Context, rule errantRule, claims []*Claim, primary state.Observation, patience time.Duration, again func(context.Context) (model.PeerState, error)) {
	deadline := time.Now().Add(patience)
	for _, c := range claims {
		c.Diff = c.Set
	}
	for {
		var open []*Claim
		for _, c := range claims {
			if c.Diff, c.Err = rule.GTIDBeyond(ctx, c.Diff, c.ID, primary); c.Err == nil && c.Diff != "" {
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
