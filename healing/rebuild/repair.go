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

// repairFor is how long a repair may take before a copy follows; rebuild.deadlines has the
// last word.
const repairFor = 10 * time.Minute

// repair gives the live server the rows back that it lacks. Where that comes to no end, or
// not in time, a copy follows under the same lease.
func (r *Rebuild) repair(ctx context.Context) error {
	one := repair.New(repair.Options{
		Rebuild: r.ID(), Since: r.j.Record.Cause.Since, StagingArea: r.place, Channel: layout.ChannelOf(r.facts.Self), Server: r.o.Server,
		Compare: r.comparison,
		MaxRows: r.o.MaxRows, StallTimeout: r.o.VerifyStall, ResumeReplication: r.serveRepaired, Failpoint: r.o.Failpoint, Logger: r.log,
		MayFix: r.onlyAlready(),
	})
	began, limit := time.Now(), cmp.Or(r.o.Deadlines[state.StepRepair], repairFor)
	led, left := r.underPrimary(ctx)
	defer left()
	limited, end := context.WithTimeoutCause(led, limit, fmt.Errorf("%w %s", errOverdue, limit))
	defer end()
	err := one.Run(limited)
	if err == nil {
		err = r.commit() // an operator may have been told that it is cancelled
	}
	if err != nil {
		r.letGoOn(context.WithoutCancel(ctx))
		err = r.brokenOff(context.Cause(limited), err)
	}
	done, bytes := one.Progress()
	done.From = r.j.Primary
	copies := err != nil && !errors.Is(err, errCancelled) && ctx.Err() == nil
	if copies {
		done.FallbackReason = fmt.Sprintf("%.1000s", err)
	}
	note := r.note(func(j *journal.Journal) {
		j.Record.Repaired = &done
		if err == nil {
			j.Record.Method, j.Record.Bytes = model.MethodRepair, bytes
		}
	})
	switch {
	case copies:
		r.log.Warn("row repair failed; falling back to a rebuild", "reason", err)
		return errors.Join(note, r.mayCopy(ctx, done.FallbackReason))
	case err == nil:
		r.repaired = note == nil
		r.log.Info("rows repaired", "removed", done.Removed, "added", done.Added, "seconds", time.Since(began).Seconds())
	}
	return errors.Join(err, note)
}

// brokenOff is why a repair has ended before its end: an operator, the lease or another
// primary, after which nothing is copied; the time, or what the repair itself says.
func (r *Rebuild) brokenOff(cause, err error) error {
	switch {
	case cause != nil:
		return cause // what broke off by it is no news
	case r.writable(r.life):
		return endf(errCancelled, "%w: %s was made writable", errChanged, r.o.Node)
	case r.newPrimary() != "":
		return endf(errCancelled, "%w: %w", r.primaryChanged(), err)
	}
	return err
}

// letGoOn has the replica apply what it can: a repair that is broken off may have had it
// stand at a position.
func (r *Rebuild) letGoOn(ctx context.Context) {
	repair.RestoreSuperReadOnly(ctx, r.o.Server, r.place.Live.Path, r.log)
	if r.writable(ctx) {
		return
	}
	if err := r.o.Server.StartApplier(ctx); err != nil {
		r.log.Warn("cannot restart the SQL thread", "error", err)
	}
}

// mayCopy asks all guards once more, those for what a copy takes among them.
func (r *Rebuild) mayCopy(ctx context.Context, why string) error {
	r.repairs = false
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*policy.GuardRetryTimeout) // the step's time may be over
	defer cancel()
	ctx, end := r.underPrimary(ctx)
	defer end()
	err := r.ask(ctx, policy.AtPreflight, allFacts)
	if err == nil {
		err = r.beforeCopy(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w; rows were not repaired: %s", err, why)
	}
	return nil
}

// serveRepaired has the repaired server replicate, and proves that it does.
func (r *Rebuild) serveRepaired(ctx context.Context) error {
	if err := r.o.Server.StartApplier(ctx); err != nil {
		return err
	}
	return r.replicates(ctx)
}

// writable says that somebody has opened this server to writers.
func (r *Rebuild) writable(ctx context.Context) bool {
	obs := r.o.Server.Observe(ctx)
	return obs.Writable()
}

// onlyAlready keeps a repair to transactions that come to rows which are here already, where
// other replicas stand alike: what makes this one another one than it was has its cause upstream.
func (r *Rebuild) onlyAlready() func(context.Context) error {
	if !r.already {
		return nil
	}
	return func(ctx context.Context) error {
		obs := r.o.Server.Observe(ctx)
		if src := obs.Source(); src == nil || src.Applier.Errno == 0 {
			return nil // it does not stand
		}
		is, err := r.o.Server.AlreadyHasRows(ctx)
		if err == nil && !is {
			err = endf(errCancelled, "safety check not-systemic: the next transaction would change rows that other replicas also have")
		}
		return err
	}
}

// comparison is with the primary, which is asked under the lease.
func (r *Rebuild) comparison(o compare.Options) *compare.Comparison {
	o.Primary, o.Exclude, o.MaxLag, o.Logger = r.j.Primary, r.o.Exclude, r.o.MaxLag, r.log
	o.QueryPrimary = func(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error) {
		order.ClusterID, order.Token = r.j.ClusterID, r.j.Token
		return r.o.Checksums(ctx, r.j.Primary, order)
	}
	if o.Lags == nil {
		o.Lags = func() map[string]float64 { return r.o.Cluster.View().Lags(r.o.Node, r.o.Policy().MaxReportAge) }
	}
	return compare.New(o)
}
