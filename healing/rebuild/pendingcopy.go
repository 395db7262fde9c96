package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// A finished copy that cannot be put in place now lies on disk with its label, and nothing of it is in
// memory: no job, no lease. The loop weighs it again and again, and has it placed or given up.

// Waiting is the rebuild whose copy waits, nil for none. Nothing is done to that until Wake.
func Waiting(o *Options, s *preflight.Survey) (*Rebuild, error) {
	j, err := journal.Waiting(o.StateDir)
	if err != nil || j == nil {
		return nil, err
	}
	if j.Record.Node != o.Node {
		return nil, fmt.Errorf("%s belongs to node %s, not %s: check whether state_dir came from another host", journal.LabelPath(o.StateDir), j.Record.Node, o.Node)
	}
	r := &Rebuild{o: o, survey: s, log: o.Logger.With("rebuild", j.Record.ID)}
	r.goBy(j)
	return r, nil
}

// goBy takes up a label.
func (r *Rebuild) goBy(j *journal.Journal) {
	j.Renumber()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.j, r.bytes, r.total = *j, j.Record.Bytes, j.Record.Bytes
	r.place, _ = j.Place() // guard copy says what is wrong with it
}

// asked adds what an operator wants to what the copy was made for.
func (r *Rebuild) asked(w policy.Wish) {
	r.j.Manual, r.j.Archives = r.j.Manual || w.Manual, r.j.Archives || w.Archive
	r.j.Override = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.j.Override, w.Override))))
}

// Weigh decides whether the copy can be placed now, or never. Servers are asked for all only once
// the little that says most has passed. It changes nothing.
func (r *Rebuild) Weigh(ctx context.Context, w policy.Wish, is state.State) model.Decision {
	rec := r.j.Record
	d := model.Decision{Rung: state.RungRebuild, Weighed: true, Copy: rec.ID, Donor: rec.Donor, Method: rec.Method}
	if w.Drill || w.Rollback || w.WipeFirst || w.Provision && !r.j.Provision || cmp.Or(w.From, rec.Donor) != rec.Donor || cmp.Or(w.Method, rec.Method) != rec.Method {
		why := fmt.Sprintf("the clone from rebuild %s (donor %s, method %s) is waiting to be swapped in on %s", rec.ID, rec.Donor, rec.Method, rec.Node)
		d.Guards = []model.Guard{{ID: "copy", Verdict: model.Fail, Value: why, Want: "none", Reason: why, Cure: "on " + rec.Node + ", " + policy.WaitingWays}}
		return d
	}
	r.asked(w)
	r.needless = !is.Turn.Rung.Weighed()
	const at = policy.Waited | policy.BeforeClosing
	var err error
	silent := !r.o.Server.Observe(ctx).Reachable // whether it is dead, only all facts tell
	if !silent {
		d.Guards, err = r.weigh(ctx, at, fewFacts)
	}
	if silent || err == nil && len(model.Failing(d.Guards)) == 0 {
		d.Guards, err = r.weigh(ctx, at, allFacts)
	}
	if err != nil {
		verdict := model.Unknown
		if errors.Is(err, errUseless) {
			verdict = model.Fail
		}
		d.Guards = []model.Guard{{ID: "copy", Verdict: verdict, Value: err.Error(), Reason: err.Error(), Cure: policy.CureOn("copy", rec.Node)}}
	}
	d.WouldAct, d.Useless = len(model.Failing(d.Guards)) == 0, policy.Voiding(d.Guards)
	return d
}

// tellPatience is how long the group is waited for, to be told that a copy waits.
const tellPatience = 3 * time.Second

// Tell has the group know that the copy waits, where its job could not say so: else its lease would
// stay, or it would get no other.
// A leader of an earlier release knows of no wait: it gives the charge back and makes it anew, so that
// a budget may hold the copy, and history does not learn why one was given up.
func (r *Rebuild) Tell(ctx context.Context) error {
	known, there := r.known()
	if !there || known.Untouched || !r.o.Leases.State().Quorum {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, tellPatience)
	defer cancel()
	return r.o.Leases.Conclude(ctx, known.Token, r.j.Record)
}

// known is the rebuild as the group has it. A process may have died with a later token than its label's.
func (r *Rebuild) known() (model.Record, bool) {
	history := r.o.Leases.State().History
	if i := slices.IndexFunc(history, func(rec model.Record) bool { return rec.ID == r.ID() }); i >= 0 {
		return history[i], true
	}
	return model.Record{}, false
}

// wake makes the label the journal of a job.
func (r *Rebuild) wake() error {
	j, err := journal.Wake(r.o.StateDir)
	if j == nil || err != nil {
		return cmp.Or(err, errors.New("no clone is waiting to be swapped in"))
	}
	r.goBy(j)
	r.o.Failpoint("waited.woken")
	return nil
}

// Place takes the lease for the copy, which Run then puts in place. After an error it waits as before.
func (r *Rebuild) Place(ctx context.Context, w policy.Wish) error {
	if err := cmp.Or(r.Tell(ctx), r.wake()); err != nil {
		return errors.Join(err, r.rest())
	}
	r.mu.Lock()
	r.asked(w)
	r.mu.Unlock()
	if err := r.acquire(ctx); err != nil {
		return errors.Join(err, r.rest())
	}
	r.o.Failpoint("waited.leased")
	if err := r.o.Leases.YieldLeadership(ctx); err != nil {
		r.log.Warn("cannot transfer Raft leadership; this node stays Raft leader while its mysqld is down", "error", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := &r.j.Record
	rec.Outcome, rec.Ended, rec.Error, rec.Untouched, rec.CopyWaits = "", state.Stamp{}, "", false, false
	rec.Steps = slices.DeleteFunc(rec.Steps, func(s model.StepTime) bool { return s.Name == state.StepStop })
	r.j.Step, r.j.Done, r.j.EndedIn, r.j.Placing = state.StepStop, false, "", journal.Placing{Untouched: true} // the step notes it
	r.tookUp, r.j.Tries = true, r.j.Tries+1
	return nil
}

// rest lays the journal down again, where it is that of the copy.
func (r *Rebuild) rest() error {
	if j, err := journal.Load(r.o.StateDir); err != nil || j == nil || !j.Record.CopyWaits {
		return err
	}
	return journal.Rest(r.o.StateDir)
}

// GiveUp ends the rebuild for a guard's refusal, or else at an operator's word. Run then removes the
// copy.
func (r *Rebuild) GiveUp(useless *model.Guard, by string) error {
	why := fmt.Errorf("%w by %s", errCancelled, by)
	if useless != nil {
		why = &refusedError{[]model.Guard{*useless}}
	}
	if err := r.wake(); err != nil {
		return err
	}
	known, _ := r.known()
	err := r.note(func(j *journal.Journal) {
		rec := &j.Record
		j.Token, r.past = max(j.Token, known.Token), true
		if r.place.Root == "" { // the datadir was moved: nothing is removed where nothing can be told
			why, j.Live = fmt.Errorf("%w; the clone remains in %s: remove it manually", why, j.Staged.Path), datadir.Ref{}
		}
		rec.Ended, rec.Error, rec.Untouched, rec.CopyWaits = state.StampOf(time.Now()), why.Error(), errors.Is(why, errChanged), false
		// Somebody may have put others in their places.
		j.Outside = slices.DeleteFunc(j.Outside, func(p swap.Part) bool { return gone(p.Dir.There()) })
		if gone(j.Staged.There()) {
			j.Staged = datadir.Ref{}
		}
		if gone(j.Live.There()) { // and the archive is all that is left of these
			j.Bare = true
		}
	})
	if err != nil {
		return errors.Join(err, r.rest())
	}
	r.log.Info("discarding the pending clone", "reason", why)
	r.left = journal.Settle
	return nil
}

// gone says of a directory that it is not there, or another one.
func gone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, datadir.ErrOther) }
