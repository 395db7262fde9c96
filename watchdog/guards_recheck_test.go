package watchdog

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/state"
)

// rechecked has all as a rebuild found it.
func rechecked(in Input) Input {
	self := in.Facts.Self
	in.Recheck = &Recheck{Self: self, UUID: self.ServerUUID, Primary: "db1", Copy: none, Changed: none, Replaced: none, Unfit: none, Lost: none}
	if src := self.Source(); src != nil {
		stands := *src
		stands.Applier.Running = state.ThreadStopped
		in.Recheck.Self.Sources, in.Recheck.Source = []state.SourceStatus{stands}, src.Address()
	}
	return in
}

// TestWhatIsAskedAgain: each change refuses by its guard, with the server open and closed, with all
// facts and with few; and only what no time mends costs the copy.
func TestWhatIsAskedAgain(t *testing.T) {
	silent := AnswerOf("", errors.New("i/o timeout"))
	for name, c := range map[string]struct {
		change func(*Recheck)
		guard  string
		voids  bool
	}{
		"nothing":            {func(*Recheck) {}, "", false},
		"another server":     {func(r *Recheck) { r.Self.ServerUUID = "other" }, "same-server", true},
		"promoted":           {func(r *Recheck) { r.Self.Sources = nil }, "same-server", true},
		"another source":     {func(r *Recheck) { r.Self.Sources[0].Host = "elsewhere" }, "same-server", true},
		"it had no source":   {func(r *Recheck) { r.Source = "" }, "same-server", true},
		"other options":      {func(r *Recheck) { r.Changed = AnswerOf("user", nil) }, "same-server", true},
		"options not known":  {func(r *Recheck) { r.Changed = silent }, "same-server", false},
		"never asked":        {func(r *Recheck) { r.Changed = Answer{} }, "same-server", false},
		"it does not answer": {func(r *Recheck) { r.Silent = errors.New("hung") }, "server", false},
		"it came up open":    {func(r *Recheck) { r.Self.ReadOnly, r.Self.SuperReadOnly = false, false }, "not-primary", false},
		"a replica":          {func(r *Recheck) { r.Self.Attached = []string{"u9"} }, "no-replicas-attached", false},
		"it runs again":      {func(r *Recheck) { r.Self.Sources[0].Applier.Running = state.ThreadRunning }, "still-broken", false},
		"stopped by hand":    {func(r *Recheck) { r.Needless = true }, "still-broken", false},
		"and is wanted":      {func(r *Recheck) { r.Self.Sources[0].Applier.Running, r.Wanted = state.ThreadRunning, true }, "", false},
		"another primary":    {func(r *Recheck) { r.Replaced = AnswerOf("db3", nil) }, "same-primary", true},
		"a silent primary":   {func(r *Recheck) { r.Replaced = silent }, "same-primary", false},
		"gossip has another": {func(r *Recheck) { r.Primary = "db3" }, "same-primary", false},
		"logs are purged":    {func(r *Recheck) { r.Unfit = AnswerOf("purged", nil) }, "copy-fits", true},
		"sets not known":     {func(r *Recheck) { r.Unfit = silent }, "copy-fits", false},
	} {
		for _, at := range []Moment{BeforeClosing, Closed, Waited | BeforeClosing} {
			for _, few := range []bool{true, false} {
				in := rechecked(broken())
				if c.change(in.Recheck); few {
					in.Facts = nil
				}
				failing := Failing(Ask(at, in, now))
				if strings.TrimSpace(IDsOf(failing)) != c.guard || (Voiding(failing) != nil) != c.voids {
					t.Errorf("%s, asked %s: %+v", name, at, failing)
				}
			}
		}
	}
}

// TestWhenAGuardIsAsked: what changes hours after preflight is asked again; a rebuild under way is not
// stopped by what only a beginning wants, nor a copy that has waited by what only copying does.
func TestWhenAGuardIsAsked(t *testing.T) {
	in := rechecked(broken())
	in.Policy.Mode, in.Lease.Pauses, in.Lease.Breaker.Open = config.ModeObserve, []Pause{{By: "root"}}, true
	in.Lease.Attempts.Nodes = map[string]NodeAttempts{"db2": {Ended: now.UnixMilli()}}
	in.Facts.Self.Sources[0].Delay, in.Facts.Free, in.Facts.Donors = time.Hour, 0, nil
	in.Recheck.Lost = AnswerOf("x:1", nil)
	for at, want := range map[Moment][]string{
		UnderLease:             {"mode", "paused", "breaker", "cooldown", "not-delayed", "retention", "donor", "disk-space"},
		BeforeClosing:          {"mode", "not-delayed"},
		Waited | BeforeClosing: {"mode", "paused", "breaker", "not-delayed"},
		Closed:                 {"nothing-lost"},
	} {
		if got := strings.Fields(IDsOf(Failing(Ask(at, in, now)))); !slices.Equal(got, want) {
			t.Errorf("asked %s: %v refuse, want %v", at, got, want)
		}
	}
	followed, full := rechecked(provisioning()), rechecked(wiping())
	followed.Facts, followed.Recheck.Self.Attached, followed.Override = nil, []string{"u9"}, Overridable()
	full.Facts.Need = 1 << 50
	if got := IDsOf(Failing(append(Ask(BeforeClosing, followed, now), Ask(Closed, full, now)...))); got != "provision wipe-first " {
		t.Errorf("an empty server that is followed, and a wipe without room: %s", got)
	}
	for id, in := range map[string]Input{"provision": rechecked(provisioning()), "wipe-first": rechecked(wiping())} {
		in.Facts.Errant = AnswerOf("x:1", nil)
		if got := IDsOf(Failing(Ask(Closed, in, now))); !strings.Contains(got, id) {
			t.Errorf("guard %s is not asked of the closed server: %s", id, got)
		}
	}
}
