package watchdog

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// due says that an attempt may begin: every cheap guard passes, no attempt is
// under way, and the last is some seconds ago.
func (l *Loop) due(d model.Decision, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !d.Remedy.NeedsPreflight() && !(d.Remedy.Lightweight() && d.WouldAct) || l.attempting || !d.Remedy.Lightweight() && now.Before(l.notBefore) || l.o.Healer.Progress() != nil {
		return false
	}
	if len(cheap(d.Guards)) > 0 {
		return false
	}
	l.attempting = true
	return true
}

// cheap are the failing guards that no server has to be asked for.
func cheap(gs []model.Guard) []model.Guard {
	return slices.DeleteFunc(model.Failing(gs), func(g model.Guard) bool { return !policy.SpecOf(g.ID).Cheap })
}

// attempt gathers the facts, decides again and, if every guard passes, heals.
func (l *Loop) attempt(ctx context.Context) {
	d, order := l.Evaluate(ctx, policy.RebuildRequest{})
	begun := false
	order.Trigger, order.By = state.TriggerAuto, "resilver"
	if d.WouldAct && d.Remedy == state.RemedyRepoint {
		if l.joinsStill(ctx) {
			if err := l.Repoint(ctx, order); err != nil {
				l.o.Logger.Warn("could not repoint to the primary yet", "primary", order.Primary, "error", err)
			}
		}
	} else if d.WouldAct {
		rec, err := l.o.Healer.Begin(ctx, order)
		begun = err == nil
		if err != nil {
			l.o.Logger.Warn("could not start the rebuild", "error", err)
		} else {
			l.o.Logger.Info("rebuild started", "id", rec.ID, "donor", rec.Donor, "token", rec.Token)
		}
	} else if d.PendingCopyID != "" {
		if err := l.o.Healer.MaintainPendingCopy(ctx, d); err != nil {
			l.o.Logger.Warn("could not process the waiting clone", "error", err)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if before, after := policy.IDsOf(model.Failing(l.decision.Guards)), policy.IDsOf(model.Failing(d.Guards)); before != after && !d.WouldAct {
		l.o.Logger.Info("refused", "guards", after, "reason", policy.FirstReason(d.Guards))
	}
	l.decision, l.attempting = d, false
	if slices.ContainsFunc(model.Failing(d.Guards), func(g model.Guard) bool { return g.ID == "not-systemic" }) {
		l.upstream, l.asked = l.state.Fault(), time.Now()
	}
	if begun || !slices.ContainsFunc(d.Donors, func(c model.Candidate) bool { return c.TemporarilyIneligible }) {
		l.waiting = time.Time{}
	} else if l.waiting.IsZero() {
		l.waiting = time.Now()
	}
	if next := time.Now().Add(2*time.Second + rand.N(2*time.Second)); next.After(l.notBefore) {
		l.notBefore = next
	}
}

// Evaluate asks all that a rebuild's guards must know and decides. The order is
// ready to be carried out where the decision would act.
func (l *Loop) Evaluate(ctx context.Context, w policy.RebuildRequest) (model.Decision, RebuildPlan) {
	if id := l.o.Healer.PendingCopyID(); id != "" {
		d := l.o.Healer.EvaluatePendingCopy(ctx, id, w, l.State())
		return d, RebuildPlan{Decision: d, RebuildRequest: w}
	}
	in := l.input()
	if in.State.Escalation.RepointTo != "" && !w.Rollback && !w.WipeFirst && !w.Provision {
		w.Rejoin = true
	}
	if w.AvoidsCopy() && !w.RowsOnly { // mostly nothing is copied
		w.RowsOnly = true
		if d, order := l.Evaluate(ctx, w); d.Remedy == state.RemedyRepoint || d.Flashback {
			return d, order
		}
		w.RowsOnly = false
	}
	facts := l.o.Gatherer.GatherFacts(ctx, l.o.Cluster.View(), w)
	in = l.input()
	if w.Manual && facts.Self.Reachable && in.State.Is(state.Dead) {
		// mysqld has started since the last probe. With that probe's cause on record, the
		// rebuild would count as one for a dead server and be cancelled once replication runs.
		probe, cancel := context.WithTimeout(ctx, l.o.Timeout)
		_, in.State = l.Reassess(probe)
		cancel()
	}
	in.Facts, in.RebuildRequest = &facts, w
	in.Policy = in.Policy.WithArchive(w.Archive)
	in.Override = in.Overrides() // raft asks some of these guards again at the grant
	d := policy.Decide(in, time.Now())
	return d, RebuildPlan{
		Decision: d, RebuildRequest: in.RebuildRequest,
		Primary: in.LocalRole().Primary,
		Cause:   in.State.Cause(),
	}
}

// after draws the conclusions of a rebuild that has ended. A new copy starts
// with a clean slate: the old fault is not its own. One that was given up is
// not begun again at once, and later each time.
func (l *Loop) after(last model.Record, now time.Time) {
	l.seenEnd = last.Ended
	if last.IsDrill() {
		return
	}
	if last.CopyPending { // it is looked at soon, as it may have to go
		l.notBefore, l.laidAside = now.Add(min(firstPause<<l.laidAside, time.Minute)), min(l.laidAside+1, 10)
		return
	}
	if l.laidAside = 0; last.Outcome == model.Healed {
		l.memory.RecordRebuild()
	}
	if last.Outcome != model.Cancelled && l.o.Healer.Wiped() == nil {
		l.givenUp, l.gaveUp = 0, ""
		return
	}
	l.notBefore, l.gaveUp = now.Add(pauseAfter(last, l.givenUp, l.o.Policy().Cooldown)), last.Error
	l.givenUp = min(l.givenUp+1, 10)
}

// pauseAfter is how long the next rebuild waits after one that was given up, and
// before it so many others in a row. A copy that comes to nothing twice costs too
// much to be tried again at once.
func pauseAfter(last model.Record, before int, cooldown time.Duration) time.Duration {
	pause := min(firstPause<<before, longestPause)
	dear := !last.NotAttempted || last.Bytes > 0 && last.DonorFault == "" // where it was the donor's fault, the next one gets its turn
	if before > 0 && dear {
		pause = max(pause, min(cooldown<<(before-1), model.MaxCooldown))
	}
	return pause
}

// upstreamFor is how long servers are not asked again about a fault whose cause is upstream.
const upstreamFor = 10 * time.Minute

// longestWait is how long a replica is waited for as a donor, before the primary
// gives the copy where it may.
const longestWait = 10 * time.Minute

// Pauses after a rebuild that was given up.
const (
	firstPause   = 2 * time.Second
	longestPause = 10 * time.Minute
)
