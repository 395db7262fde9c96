package rebuild

import (
	"context"
	"fmt"
	"time"

	"resilver/healing/datadir"
	"resilver/healing/gtids"
	"resilver/healing/retry"
	"resilver/watchdog/state"
)

// subsetPatience is how long the GTID rules of stop are read again: sets that
// move on other nodes need a moment to fit.
const subsetPatience = 5 * time.Second

// subsets: nothing that this node holds may be lost by the swap, and the copy
// must fit the present primary. The primary is read last.
func (r *Rebuild) subsets(ctx context.Context, now func(context.Context) error) error {
	return retry.Until(ctx, subsetPatience, 500*time.Millisecond, func() (bool, error) {
		err := now(ctx)
		return err == nil, err
	})
}

func (r *Rebuild) subsetsNow(ctx context.Context) error {
	server := r.o.Server
	obs := server.Observe(ctx)
	if !obs.Reachable {
		return fmt.Errorf("this node's mysqld does not answer: %s", obs.Err)
	}
	own, err := gtids.Held(ctx, server, obs)
	if err != nil {
		return err
	}
	primary, err := r.askThere(ctx)
	if err != nil {
		return err
	}
	r.trail = r.trailOf(obs, primary, server)
	r.leaves = datadir.Served{Executed: obs.Executed, UUID: obs.ServerUUID, Source: r.j.SourceAddress(), Version: obs.Version}
	if r.mode().alone {
		r.leaves.Source = "" // it had none
	}
	return r.rules(ctx, server, own, obs.ServerID, primary.Observation)
}

// rules are the subset rules of stop. A copy of MariaDB from a replica is at the
// replica's place in its source's history, and says nothing of what the replica
// has written itself, which is in it all the same: there the donor's own set
// counts too.
func (r *Rebuild) rules(ctx context.Context, sets gtids.Sets, own string, id uint32, primary state.Observation) error {
	only, err := "", error(nil)
	if own != "" { // a server that was wiped holds nothing
		only, err = sets.GTIDBeyond(ctx, own, id, primary)
	}
	if err == nil {
		only, err = sets.GTIDSubtract(ctx, only, r.j.Executed)
	}
	if err == nil { // the numbers of the copy and the primary may hide some
		only, err = r.o.Hidden(ctx, sets, only, primary)
	}
	for _, kept := range []string{r.archived.GTIDs, r.spared.gtids} {
		if err == nil {
			only, err = sets.GTIDSubtract(ctx, only, kept)
		}
	}
	if err == nil && only != "" && !r.givesUp() {
		err = &onlyHereError{only}
	}
	if err != nil {
		return err
	}
	for _, rule := range []struct {
		broken string
		diff   func() (string, error)
	}{
		{"the primary has purged logs that " + r.j.Incoming() + " would need", func() (string, error) {
			return sets.GTIDSubtract(ctx, primary.Purged, r.j.Executed)
		}},
		{"the copy has transactions that the primary does not have", func() (string, error) {
			if r.j.Old != "" {
				return "", nil // it had them before, and an operator wants it as it was
			}
			return sets.GTIDBeyond(ctx, r.j.Executed, id, primary)
		}},
		{"the copy may have transactions of the donor that the primary does not have", func() (string, error) {
			if r.donated == "" {
				return "", nil
			}
			return sets.GTIDBeyond(ctx, r.donated, r.donor.ServerID, primary)
		}},
	} {
		diff, err := rule.diff()
		if err != nil {
			return err
		}
		if diff != "" {
			return fmt.Errorf("%s: %s", rule.broken, diff)
		}
	}
	return nil
}
