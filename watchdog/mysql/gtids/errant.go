package gtids

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// ErrantCheck is one server's input and result for [FindErrant].
type ErrantCheck struct {
	Set      string // the GTIDs that the server has
	ServerID uint32
	Errant   string // those of them that the primary lacks
	Err      error
}

// FindErrant finds the errant GTIDs of several servers: those that a server has and the primary lacks. There is one
// check per server, and the result is stored in its Errant or Err field.
//
// A GTID may seem errant only because the primary was read earlier than the other server. While any seem errant,
// FindErrant therefore calls readPrimary again, until the timeout, and drops the GTIDs that the primary has by then.
// All checks share these reads.
func FindErrant(ctx context.Context, checks []*ErrantCheck, primary state.Observation, timeout time.Duration, readPrimary func(context.Context) (model.PeerState, error)) {
	deadline := time.Now().Add(timeout)
	for _, c := range checks {
		c.Errant = c.Set
	}

	for {
		var unresolved []*ErrantCheck
		for _, c := range checks {
			c.Errant, c.Err = state.ErrantGTIDs(c.Errant, c.ServerID, primary)
			if c.Err == nil && c.Errant != "" {
				unresolved = append(unresolved, c)
			}
		}
		if len(unresolved) == 0 || !time.Now().Before(deadline) {
			return
		}
		checks = unresolved

		var latest model.PeerState
		err := retry.Wait(ctx, min(500*time.Millisecond, timeout/4))
		if err == nil {
			latest, err = readPrimary(ctx)
		}
		if err != nil {
			for _, c := range checks {
				c.Err = fmt.Errorf("recheck the GTID difference against the primary: %w", err)
			}
			return
		}
		primary = latest.Observation
	}
}
