package watchdog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"resilver/config"
	"slices"
	"time"
)

// Outlook is what becomes of a node that is not well, for people. Sidecars of the last
// release tell all of it as Detail.
type Outlook struct {
	// Detail is what went wrong, and why the node is not rebuilt or when it is. It may
	// quote a server, and so a row.
	Detail string `json:"detail,omitempty"`
	// Plain is as much of that as quotes nobody: whoever asks may read it.
	Plain string `json:"plain,omitempty"`
	// Cure is what ends it: words and names of our own, commands between backquotes.
	Cure string `json:"cure,omitempty"`
}

// and goes on in words that quote nobody.
func (o Outlook) and(words string) Outlook {
	for _, text := range []*string{&o.Detail, &o.Plain} {
		if *text != "" && words != "" {
			*text += "; "
		}
		*text += words
	}
	return o
}

// refusedBy says that a guard keeps a node from what would help.
func refusedBy(not string, g Guard) Outlook {
	plain := not + ": " + g.ID
	return Outlook{Detail: cut(plain + ": " + g.Reason), Plain: plain, Cure: g.Cure}
}

// diagnose words the present state, and logs it where it is another.
func (l *Loop) diagnose(in Looks) {
	before, d := l.diag, Diagnose(l.state, in)
	if w := l.o.Healer.Wiped(); w != nil && l.state.Has(ReasonWiped) {
		d.Plain = w.Words()
		d.Detail, d.WayOut = l.wiped(w)
	} else if l.state.Is(Closes) {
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
func (l *Loop) closing(d *Diagnosis) {
	switch p := l.o.Policy(); {
	case p.FormerPrimary != config.FormerClose:
		d.WayOut += "; `policy.former_primary: close` does that by itself"
	case !p.Observes():
		d.Plain += "; it is being closed to writers"
	}
	if d.Detail = d.Plain; l.former.waits != "" {
		d.Plain += "; that has to wait"
		d.Detail = cut(d.Plain + ": " + l.former.waits)
	}
}

// outlook is that of the present diagnosis and decision, of what was given up, and of
// logs that are about to be purged.
func (l *Loop) outlook(now time.Time) Outlook {
	return l.prospect(now).and(cmp.Or(l.decision.Unlogged, purgeWords(l.purged, l.state, l.obs.Source(), now)))
}

func (l *Loop) prospect(now time.Time) Outlook {
	o := outlook(l.state, l.diag, l.decision, l.o.Policy().BrokenFor)
	if o == (Outlook{}) {
		return l.proofOutlook()
	}
	if o.Detail == soon && l.gaveUp != "" && now.Before(l.notBefore) {
		again := fmt.Sprintf("it is tried again at %s: the last rebuild was given up", StampOf(l.notBefore))
		return Outlook{Detail: again + ": " + cut(l.gaveUp), Plain: again}
	}
	return l.byCopy(o)
}

const soon = "it is rebuilt in a moment"

// outlook says what becomes of a node that is not well: what keeps it from being
// rebuilt, and what ends that. It is what `status` shows of it.
func outlook(s State, diag Diagnosis, d Decision, brokenFor time.Duration) Outlook {
	fault := Outlook{Detail: cut(diag.Detail), Plain: diag.Plain}
	switch {
	case diag.Class == "", diag.Class == ClassHealthy && diag.Reason == "":
		return Outlook{}
	case diag.Class == ClassLagging:
		return fault
	case diag.Rung == RungFollow:
		return joinOutlook(fault, diag, d)
	case diag.OfData(), diag.Reason == ReasonWiped, diag.Reason == ReasonFormerPrimary, diag.Class == ClassHealthy:
		fault.Cure = diag.WayOut
		return fault
	case slices.ContainsFunc(d.Guards, func(g Guard) bool { return g.ID == "not-primary" && g.Verdict == Fail }):
		fault.Cure = cmp.Or(s.MachineWay(), "mend it") + ", or make another node the primary first"
		if diag.Reason == ReasonNoSource {
			fault.Cure = "`SET GLOBAL read_only=OFF` there, or make another node the primary"
		}
		return fault.and("this is the primary, which is never rebuilt")
	case d.Rung.Mild() && diag.Rung == d.Rung: // else the decision is older, as while a cure is tried
		return mildOutlook(fault, diag, d)
	case d.Rung != RungRebuild && diag.Rung == RungRebuild: // the decision is older than the fault
		return fault
	case d.Rung != RungRebuild:
		fault.Cure = diag.Way()
		return fault
	}
	failing := cheap(d.Guards)
	if d.Weighed {
		failing = Failing(d.Guards)
	}
	if len(failing) == 0 {
		return Outlook{}.and(soon)
	}
	const early = "broken-long-enough"
	if len(failing) == 1 && failing[0].ID == early {
		return Outlook{}.and(fmt.Sprintf("it is rebuilt at %s, unless it recovers by itself", StampOf(diag.Since.Add(brokenFor))))
	}
	failing = slices.DeleteFunc(failing, func(g Guard) bool { return g.ID == early }) // passes in any case
	o := refusedBy("not rebuilt", failing[0])
	if n := len(failing) - 1; n > 0 {
		o.Cure += fmt.Sprintf(" (and %d more, see `resilver plan` there)", n)
	}
	return o
}

// joinOutlook says when a node follows the primary, or what keeps it from that.
func joinOutlook(fault Outlook, diag Diagnosis, d Decision) Outlook {
	if !d.Rung.weighed() { // the decision is older
		return fault
	}
	for _, g := range Failing(d.Guards) {
		if g.ID != "broken-long-enough" {
			no := refusedBy("it does not follow "+diag.Follows+" yet", g)
			fault.Detail, fault.Plain, fault.Cure = fault.Detail+"; "+no.Detail, fault.and(no.Plain).Plain, no.Cure
			return fault
		}
	}
	return fault.and(fmt.Sprintf("it follows %s by itself from %s on", diag.Follows, diag.Due))
}

// mildOutlook says when the next cure without a copy is tried, or why not.
func mildOutlook(fault Outlook, diag Diagnosis, d Decision) Outlook {
	for _, g := range Failing(d.Guards) {
		if g.ID != "broken-long-enough" {
			no := refusedBy("not cured", g)
			fault.Detail, fault.Plain, fault.Cure = fault.Detail+"; "+no.Detail, fault.and(no.Plain).Plain, no.Cure
			return fault
		}
	}
	fault.Cure = diag.byOperator()
	return fault.and(map[Rung]string{RungRestart: "replication is started again", RungRefetch: "the relay logs are fetched anew"}[d.Rung] +
		" once its cause is gone, from " + diag.Due.String() + " on")
}
