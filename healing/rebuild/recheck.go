package rebuild

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/healing/journal"
	"resilver/healing/retry"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// guardPatience is how long guards that are unknown under the lease are asked
// again before the rebuild is given up, and a donor that only has to catch up, or
// somebody's long statement here, is waited for.
const guardPatience = 30 * time.Second

// guards decides again with fresh facts; of the guards that matter now, what
// is merely unknown, or may pass by itself soon, is asked again for a while.
func (r *Rebuild) guards(ctx context.Context, matters func(watchdog.Guard) bool) (watchdog.Facts, error) {
	deadline := time.Now().Add(guardPatience)
	defer r.waitFor("", "")
	for {
		view := r.o.Cluster.View()
		facts := r.survey.Gather(ctx, view, watchdog.Wish{From: r.from, Rollback: r.j.Record.Rollback(), WipeFirst: r.j.Wiping(), Provision: r.j.Provision, Rows: r.repairs || r.j.Rewind != nil,
			Rejoin: r.j.Rejoin, Archive: r.j.Archives, Manual: r.manual && r.j.Rejoin})
		if ctx.Err() != nil { // its cause is why, not what could not be asked any more
			return facts, context.Cause(ctx)
		}
		d := watchdog.Decide(r.input(view, &facts), time.Now())
		if r.repairs && !d.Repairs { // then all is asked
			r.repairs = false
			continue
		}
		switch {
		case r.j.Rejoin && d.Rung == state.RungFollow:
			return facts, endf(errCancelled, "it can simply follow %s now", r.ownRole().Primary)
		case r.j.Rewind != nil && !d.Rewinds:
			return facts, fmt.Errorf("%w: %s", errCopies, watchdog.Few(d.Warnings))
		}
		if err := r.note(func(j *journal.Journal) { j.Record.Guards = d.Guards }); err != nil {
			return facts, err
		}
		r.already = d.Already
		failing := slices.DeleteFunc(watchdog.Failing(d.Guards), func(g watchdog.Guard) bool { return !matters(g) })
		if len(failing) == 0 {
			return facts, nil
		}
		if slices.ContainsFunc(failing, func(g watchdog.Guard) bool { return !g.WorthWaiting() }) || time.Now().After(deadline) {
			return facts, endf(errCancelled, "guard %s: %s", failing[0].ID, failing[0].Reason)
		}
		r.waitFor(failing[0].ID+": "+failing[0].Reason, failing[0].Cure)
		if retry.Wait(ctx, time.Second) != nil {
			return facts, context.Cause(ctx)
		}
	}
}

// input is what Decide is asked under the lease: only the reserved donor
// counts, and the cause is the one that the lease was granted for.
func (r *Rebuild) input(view state.View, facts *watchdog.Facts) watchdog.Input {
	in := watchdog.Input{
		View: view, Lease: r.o.Leases.State(), Policy: r.o.Policy(), Facts: facts, Wiped: r.o.Wiped(),
		Wish:     r.wish(),
		Holding:  r.j.Record.ID,
		Underway: !r.j.At(state.StepPreflight),
	}
	in.State = r.j.Record.Cause.State()
	in.State.Turn.Rung = state.RungRebuild
	in.Policy = in.Policy.Archiving(r.j.Archives)
	if r.j.Rejoin && r.j.Rewind == nil { // a copy has been decided on
		in.Facts.Rejoin.Undo = watchdog.AnswerOf("a copy is made", nil)
	}
	if !r.repairs {
		in.Facts.Repair = watchdog.Answer{} // what needs a copy is refused without room for one
	}
	if r.j.Rejoin {
		in.State.Turn.Rung = state.RungFollow
	}
	if in.Lease.Lease != nil && in.Lease.Lease.ID == r.j.Record.ID {
		in.Lease.Lease = nil // the donor is BACKUPING for us
	}
	return in
}

// wish is what this rebuild was asked for, of the donor that is reserved.
func (r *Rebuild) wish() watchdog.Wish {
	return watchdog.Wish{Manual: r.manual, Drill: r.j.Record.Drill(), Rollback: r.j.Record.Rollback(), WipeFirst: r.j.Wiping(), Provision: r.j.Provision,
		Rejoin: r.j.Rejoin, Archive: r.j.Archives,
		From: r.j.Record.Donor, Method: r.only, Override: r.j.Override}
}
