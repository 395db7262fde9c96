package rebuild

import (
	"errors"
	"slices"
	"testing"
	"time"

	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// TestWhatAPersonSetMeanwhileCounts: a replica whose source was configured anew
// during the copy is left as it is; no secret is told.
func TestWhatAPersonSetMeanwhileCounts(t *testing.T) {
	was := replica.SourceConfig{Host: "db1", Port: 3306, User: "repl", Password: secret.New("hush")}
	for name, c := range map[string]struct {
		change  func(*replica.SourceConfig)
		trigger string
		want    string // empty: it goes on
	}{
		"nothing":    {func(*replica.SourceConfig) {}, "", ""},
		"user":       {func(s *replica.SourceConfig) { s.User = "repl2" }, "", `its replication was configured anew: user was "repl", is "repl2"`},
		"two things": {func(s *replica.SourceConfig) { s.TLS, s.Delay = true, 60 }, "", "its replication was configured anew: delay was 0, is 60, tls was false, is true"},
		"rollback":   {func(s *replica.SourceConfig) { s.User = "repl2" }, state.TriggerRollback, ""},
	} {
		now := was
		now.Password = secret.Secret{} // as it is kept of a dead server
		c.change(&now)
		o := &Options{Options: survey.Options{Instance: mysqld.Instance{Known: remembered{mysqld.Last{Source: &now}}}}}
		r := &Rebuild{o: o, set: was, j: journal.Journal{Record: watchdog.Record{Trigger: c.trigger}}}
		err := r.stillConfigured(t.Context(), true)
		if (err != nil) != (c.want != "") || err != nil && (err.Error() != c.want || !errors.Is(err, errCancelled)) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	r := &Rebuild{o: &Options{Options: survey.Options{Instance: mysqld.Instance{Known: remembered{}}}}, set: was}
	if err := r.stillConfigured(t.Context(), true); !errors.Is(err, replica.ErrNotReplica) {
		t.Errorf("without a source: %v", err)
	}
}

// TestWhatMustStillHold: what changes hours after preflight is asked again; a
// rebuild under way is not stopped by what only a beginning wants.
func TestWhatMustStillHold(t *testing.T) {
	src := state.SourceStatus{Filters: "do-db=a", Delay: time.Hour}
	facts := watchdog.Facts{Self: state.Observation{Reachable: true, Sources: []state.SourceStatus{src}}}
	for name, c := range map[string]struct {
		trigger  string
		refusing []string
		not      []string
	}{
		"rebuild":  {state.TriggerAuto, []string{"mode", "same-filters", "not-delayed", "role-known", "errant"}, []string{"paused", "staging-place", "breaker"}},
		"person's": {state.TriggerManual, []string{"same-filters", "not-delayed", "role-known", "errant"}, []string{"mode", "paused", "staging-place", "breaker"}},
		"rollback": {state.TriggerRollback, []string{"role-known", "errant", "old-datadir"}, []string{"paused"}},
	} {
		r := &Rebuild{j: journal.Journal{Record: watchdog.Record{Trigger: c.trigger}}}
		wish := watchdog.Wish{Manual: c.trigger == state.TriggerManual, Rollback: r.j.Record.Rollback()}
		pause := watchdog.LeaseState{Pauses: []watchdog.Pause{{By: "root"}}}
		d := watchdog.Decide(watchdog.Input{Facts: &facts, Wish: wish, Lease: pause, Policy: watchdog.Policy{Policy: config.Policy{Mode: config.ModeObserve}}}, time.Now())
		var open []string
		for _, g := range watchdog.Failing(d.Guards) {
			if r.mode().again(g.ID) {
				open = append(open, g.ID)
			}
		}
		for _, id := range c.refusing {
			if !slices.Contains(open, id) {
				t.Errorf("%s: guard %s does not stand in the way: %s", name, id, open)
			}
		}
		for _, id := range c.not {
			if slices.Contains(open, id) {
				t.Errorf("%s: guard %s stands in the way", name, id)
			}
		}
	}
}
