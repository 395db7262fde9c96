package rebuild

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"resilver/watchdog/sys/retry"
)

// methodCheck returns a function that reports why a clone method cannot be used with the donor, or nil if it can. The
// function goes by the donor's role at the time of each call, because the donor may be promoted during the job. It is
// safe for concurrent use.
func (r *Rebuild) methodCheck(ctx context.Context) func(method string) error {
	facts := r.facts
	facts.Methods = nil
	for _, m := range r.opts.Methods {
		if eligible, _ := m.Eligible(ctx, r.methodFacts); eligible {
			facts.Methods = append(facts.Methods, m.Name())
		}
	}

	input := r.policyInput(&facts)
	donor, formerPrimary := r.journal.Record.Donor, r.journal.Primary
	return func(method string) error {
		switch {
		case !slices.Contains(input.CloneMethods(donor, false), method):
			return fmt.Errorf("method %s is not eligible", method)
		case !slices.Contains(input.CloneMethods(donor, r.isOrBecomesPrimary(donor, formerPrimary)), method):
			return outcomef(errInterrupted, "%w: the donor %s is the primary now, and %s would block its DDL",
				errClusterChanged, donor, method)
		}
		return nil
	}
}

// watchMethod polls check while a clone method runs, and passes its error to abort. A switchover normally refuses a donor
// that runs a backup tool, but a switchover on shutdown, another failover tool or an operator may promote it. Unlike
// [cancelOnError], it does not mark the error as a cancellation, so that the rebuild starts again.
func watchMethod(ctx context.Context, check func() error, abort context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for retry.Wait(ctx, clusterPollInterval) == nil {
			if err := check(); err != nil {
				abort(err)
			}
		}
	})
	return func() {
		cancel()
		watcher.Wait()
	}
}

// isOrBecomesPrimary reports whether node is the primary, or is being promoted. formerPrimary is the one that the journal
// records.
func (r *Rebuild) isOrBecomesPrimary(node, formerPrimary string) bool {
	record := r.opts.Cluster.View().Primary
	beingPromoted := record.ChangeInProgress() && record.RoleChange.To == node
	return beingPromoted || node == cmp.Or(r.successorOf(formerPrimary), formerPrimary)
}
