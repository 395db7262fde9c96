package watchdog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"resilver/config"
	"resilver/watchdog/state"
	"slices"
	"time"
)

// refusedBy says that a guard keeps a node from what would help.
func refusedBy(not string, g Guard) state.Outlook {
	plain := not + ": " + g.ID
	return state.Outlook{Detail: state.Short(plain + ": " + g.Reason), Plain: plain, Cure: g.Cure}
}

// diagnose words the present state, and logs it where it is another.
func (l *Loop) diagnose(in state.Looks) {
	before, d := l.diag, state.Diagnose(l.state, in)
	if w := l.o.Healer.Wiped(); w != nil && l.state.Has(state.WipedFirst) {
		d.Plain = w.Words()
		d.Detail, d.WayOut = l.wiped(w)
	} else if l.state.Is(state.Closes) {
		l.closing(&d)
	}
	if l.diag = d; before.Class != d.Class || before.Reason != d.Reason {
		level := slog.LevelInfo
		if !l.state.Replicates() {
			level = slog.LevelWarn
		}
		l.o.Logger.Log(context.Background(), level, "diagnosis", "class", d.Class, "reason", d.Reason, "detail", d.Detail, "was", before.Class, "since", d.Since.String())
	}
}

// wiped says what becomes of a node without data: what it waits for, if the
// last look at it found something, and what ends that.
func (l *Loop) wiped(w *Wiped) (detail, wayOut string) {
	failing := cheap(l.decision.Guards)
	if l.decision.Weighed {
		failing = Failing(l.decision.Guards)
	}
	if len(failing) == 0 {
		return w.Words() + "; it is rebuilt automatically", ""
	}
	return fmt.Sprintf("%s; it is rebuilt automatically once guard %s passes: %s", w.Words(), failing[0].ID, failing[0].Reason), failing[0].Cure
}

// closing adds what becomes of a former primary that accepts writes.
func (l *Loop) closing(d *state.Diagnosis) {
	switch p := l.o.Policy(); {
	case p.FormerPrimary != config.FormerClose:
		d.WayOut += "; `policy.former_primary: close` does that by itself"
	case !p.Observes():
		d.Plain += "; it is being closed to writers"
	}
	if d.Detail = d.Plain; l.former.waits != "" {
		d.Plain += "; that has to wait"
		d.Detail = state.Short(d.Plain + ": " + l.former.waits)
	}
}

// outlook is that of the present diagnosis and decision, of what was given up, and of
// logs that are about to be purged.
func (l *Loop) outlook(now time.Time) state.Outlook {
	return l.prospect(now).And(cmp.Or(l.decision.Unlogged, purgeWords(l.purged, l.state, l.obs.Source(), now)))
}

func (l *Loop) prospect(now time.Time) state.Outlook {
	o := outlook(l.state, l.diag, l.decision, l.o.Policy().BrokenFor)
	if o == (state.Outlook{}) {
		return l.proofOutlook()
	}
	if o.Detail == soon && l.gaveUp != "" && now.Before(l.notBefore) {
		again := fmt.Sprintf("it is tried again at %s: the last rebuild was given up", state.StampOf(l.notBefore))
		return state.Outlook{Detail: again + ": " + state.Short(l.gaveUp), Plain: again}
	}
	return l.byCopy(o)
}

const soon = "it is rebuilt in a moment"

// outlook says what becomes of a node that is not well: what keeps it from being
// rebuilt, and what ends that. It is what `status` shows of it.
func outlook(s state.State, diag state.Diagnosis, d Decision, brokenFor time.Duration) state.Outlook {
	fault := state.Outlook{Detail: state.Short(diag.Detail), Plain: diag.Plain}
	switch {
	case diag.Class == "", diag.Class == state.ClassHealthy && diag.Reason == "":
		return state.Outlook{}
	case diag.Class == state.ClassLagging:
		return fault
	case diag.Rung == state.RungFollow:
		return joinOutlook(fault, diag, d)
	case diag.OfData(), diag.Reason == state.WipedFirst, diag.Reason == state.FormerPrimary, diag.Class == state.ClassHealthy:
		fault.Cure = diag.WayOut
		return fault
	case slices.ContainsFunc(d.Guards, func(g Guard) bool { return g.ID == "not-primary" && g.Verdict == Fail }):
		fault.Cure = cmp.Or(s.MachineWay(), "mend it") + ", or make another node the primary first"
		if diag.Reason == state.NoSource {
			fault.Cure = "`SET GLOBAL read_only=OFF` there, or make another node the primary"
		}
		return fault.And("this is the primary, which is never rebuilt")
	case d.Rung.Mild() && diag.Rung == d.Rung: // else the decision is older, as while a cure is tried
		return mildOutlook(fault, diag, d)
	case d.Rung != state.RungRebuild && diag.Rung == state.RungRebuild: // the decision is older than the fault
		return fault
	case d.Rung != state.RungRebuild:
		fault.Cure = diag.Way()
		return fault
	}
	failing := cheap(d.Guards)
	if d.Weighed {
		failing = Failing(d.Guards)
	}
	if len(failing) == 0 {
		return state.Outlook{}.And(soon)
	}
	const early = "broken-long-enough"
	if len(failing) == 1 && failing[0].ID == early {
		return state.Outlook{}.And(fmt.Sprintf("it is rebuilt at %s, unless it recovers by itself", state.StampOf(diag.Since.Add(brokenFor))))
	}
	failing = slices.DeleteFunc(failing, func(g Guard) bool { return g.ID == early }) // passes in any case
	o := refusedBy("not rebuilt", failing[0])
	if n := len(failing) - 1; n > 0 {
		o.Cure += fmt.Sprintf(" (and %d more, see `resilver plan` there)", n)
	}
	return o
}

// joinOutlook says when a node follows the primary, or what keeps it from that.
func joinOutlook(fault state.Outlook, diag state.Diagnosis, d Decision) state.Outlook {
	if !d.Rung.Weighed() { // the decision is older
		return fault
	}
	for _, g := range Failing(d.Guards) {
		if g.ID != "broken-long-enough" {
			no := refusedBy("it does not follow "+diag.Follows+" yet", g)
			fault.Detail, fault.Plain, fault.Cure = fault.Detail+"; "+no.Detail, fault.And(no.Plain).Plain, no.Cure
			return fault
		}
	}
	return fault.And(fmt.Sprintf("it follows %s by itself from %s on", diag.Follows, diag.Due))
}

// mildOutlook says when the next cure without a copy is tried, or why not.
func mildOutlook(fault state.Outlook, diag state.Diagnosis, d Decision) state.Outlook {
	for _, g := range Failing(d.Guards) {
		if g.ID != "broken-long-enough" {
			no := refusedBy("not cured", g)
			fault.Detail, fault.Plain, fault.Cure = fault.Detail+"; "+no.Detail, fault.And(no.Plain).Plain, no.Cure
			return fault
		}
	}
	fault.Cure = diag.ByOperator()
	return fault.And(map[state.Rung]string{state.RungRestart: "replication is started again", state.RungRefetch: "the relay logs are fetched anew"}[d.Rung] +
		" once its cause is gone, from " + diag.Due.String() + " on")
}
