package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/layout"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/repair"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// repairTimeout is how long a repair may take before a copy follows; rebuild.deadlines has the
// last word.
const repairTimeout = 10 * time.Minute

// repair gives the live server the rows back that it lacks. Where that comes to no end, or
// not in time, a copy follows under the same lease.
func (r *Rebuild) repair(ctx context.Context) error {
	one := repair.New(repair.Options{
		Rebuild: r.ID(), Since: r.journal.Record.Cause.Since, StagingArea: r.staging, Channel: layout.ChannelOf(r.facts.Self), Server: r.opts.Server,
		Compare: r.newComparison,
		MaxRows: r.opts.MaxRows, StallTimeout: r.opts.VerifyStall, ResumeReplication: r.resumeAfterRepair, Failpoint: r.opts.Failpoint, Logger: r.log,
		MayFix: r.repairRestriction(),
	})
	began, limit := time.Now(), cmp.Or(r.opts.Deadlines[state.StepRepair], repairTimeout)
	led, left := r.cancelOnPrimaryChange(ctx)
	defer left()
	limited, end := context.WithTimeoutCause(led, limit, fmt.Errorf("%w %s", errTimedOut, limit))
	defer end()
	err := one.Run(limited)
	if err == nil {
		err = r.commit() // an operator may have been told that it is cancelled
	}
	if err != nil {
		r.restartApplier(context.WithoutCancel(ctx))
		err = r.repairFailureCause(context.Cause(limited), err)
	}
	done, bytes := one.Progress()
	done.From = r.journal.Primary
	copies := err != nil && !errors.Is(err, errCancelled) && ctx.Err() == nil
	if copies {
		done.FallbackReason = fmt.Sprintf("%.1000s", err)
	}
	note := r.updateJournal(func(j *journal.Journal) {
		j.Record.Repaired = &done
		if err == nil {
			j.Record.Method, j.Record.Bytes = model.MethodRepair, bytes
		}
	})
	switch {
	case copies:
		r.log.Warn("row repair failed; falling back to a rebuild", "reason", err)
		return errors.Join(note, r.preflightAfterRepair(ctx, done.FallbackReason))
	case err == nil:
		r.repaired = note == nil
		r.log.Info("rows repaired", "removed", done.Removed, "added", done.Added, "seconds", time.Since(began).Seconds())
	}
	return errors.Join(err, note)
}

// repairFailureCause is why a repair has ended before its end: an operator, the lease or another
// primary, after which nothing is copied; the time, or what the repair itself says.
func (r *Rebuild) repairFailureCause(cause, err error) error {
	switch {
	case cause != nil:
		return cause // what broke off by it is no news
	case r.writable(r.processCtx):
		return outcomef(errCancelled, "%w: %s was made writable", errClusterChanged, r.opts.Node)
	case r.newPrimary() != "":
		return outcomef(errCancelled, "%w: %w", r.primaryChanged(), err)
	}
	return err
}

// restartApplier has the replica apply what it can: a repair that is broken off may have had it
// stand at a position.
func (r *Rebuild) restartApplier(ctx context.Context) {
	repair.RestoreSuperReadOnly(ctx, r.opts.Server, r.staging.Live.Path, r.log)
	if r.writable(ctx) {
		return
	}
	if err := r.opts.Server.StartApplier(ctx); err != nil {
		r.log.Warn("cannot restart the SQL thread", "error", err)
	}
}

// preflightAfterRepair asks all guards once more, those for what a copy takes among them.
func (r *Rebuild) preflightAfterRepair(ctx context.Context, why string) error {
	r.repairFirst = false
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*policy.GuardRetryTimeout) // the step's time may be over
	defer cancel()
	ctx, end := r.cancelOnPrimaryChange(ctx)
	defer end()
	err := r.requireGuards(ctx, policy.AtPreflight, allFacts)
	if err == nil {
		err = r.inspectForCopy(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w; rows were not repaired: %s", err, why)
	}
	return nil
}

// resumeAfterRepair has the repaired server replicate, and proves that it does.
func (r *Rebuild) resumeAfterRepair(ctx context.Context) error {
	if err := r.opts.Server.StartApplier(ctx); err != nil {
		return err
	}
	return r.awaitReplication(ctx)
}

// writable says that somebody has opened this server to writers.
func (r *Rebuild) writable(ctx context.Context) bool {
	obs := r.opts.Server.Observe(ctx)
	return obs.Writable()
}

// repairRestriction keeps a repair to transactions that come to rows which are here already, where
// other replicas stand alike: what makes this one another one than it was has its cause upstream.
func (r *Rebuild) repairRestriction() func(context.Context) error {
	if !r.alreadyHasRows {
		return nil
	}
	return func(ctx context.Context) error {
		obs := r.opts.Server.Observe(ctx)
		if src := obs.Source(); src == nil || src.Applier.Errno == 0 {
			return nil // it does not stand
		}
		is, err := r.opts.Server.AlreadyHasRows(ctx)
		if err == nil && !is {
			err = outcomef(errCancelled, "safety check not-systemic: the next transaction would change rows that other replicas also have")
		}
		return err
	}
}

// newComparison is with the primary, which is asked under the lease.
func (r *Rebuild) newComparison(o compare.Options) *compare.Comparison {
	o.Primary, o.Exclude, o.MaxLag, o.Logger = r.journal.Primary, r.opts.Exclude, r.opts.MaxLag, r.log
	o.QueryPrimary = func(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error) {
		order.ClusterID, order.Token = r.journal.ClusterID, r.journal.Token
		return r.opts.Checksums(ctx, r.journal.Primary, order)
	}
	if o.Lags == nil {
		o.Lags = func() map[string]float64 {
			return r.opts.Cluster.View().Lags(r.opts.Node, r.opts.Policy().MaxReportAge)
		}
	}
	return compare.New(o)
}
