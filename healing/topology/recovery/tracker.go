package recovery

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// Tracker reports what a crash of this node's mysqld, or of the primary's, has left. All exported fields are required.
type Tracker struct {
	Detector *mysqld.CrashDetector
	Logger   *slog.Logger

	mu             sync.Mutex
	primaryCrash   state.Stamp // as the primary reports it; only a name for that crash
	primaryLearned time.Time   // when this sidecar learned of it
}

// Prober probes the local server.
type Prober interface {
	Observe(ctx context.Context) state.Observation
}

// CheckedProber checks a restarted server for a crash before the loop reports it. Otherwise a server that has crashed
// would appear healthy for a moment.
type CheckedProber struct {
	Prober
	Detector *mysqld.CrashDetector
}

// Observe returns a failed probe if the check for a crash fails.
func (p CheckedProber) Observe(ctx context.Context) state.Observation {
	obs := p.Prober.Observe(ctx)
	if err := p.Detector.Check(ctx, obs); err != nil {
		return state.Observation{At: obs.At, Err: "check for a crash: " + err.Error(), Failure: state.FailureOther}
	}
	return obs
}

func factsOf(s *pass.Snapshot) Facts {
	return Facts{Now: s.Now, View: s.View, MaxReportAge: s.Policy.MaxReportAge, Local: s.Local, Accepted: s.Cluster.Accepted, Scan: s.Rows}
}

// judged returns the record of this node's crash as the facts leave it. It is zero if there has been none.
func (t *Tracker) judged(f Facts) mysqld.Crash {
	crash, crashed := t.Detector.Crash()
	unresolved := crashed && (!crash.Verified || crash.PossibleLoss)
	if unresolved && t.Detector.HasChecked(f.Local.Run()) { // any other probe is not about the data after the crash
		return UpdateCrash(crash, f)
	}
	return crash
}

// Conditions is the [pass.Check] for crashes that may have lost rows.
func (t *Tracker) Conditions(s *pass.Snapshot) []state.Condition {
	facts := factsOf(s)
	return Conditions(t.judged(facts), facts)
}

// Record is the [pass.Observer] that saves what Conditions has concluded.
func (t *Tracker) Record(r *pass.Result) {
	saved, _ := t.Detector.Crash()
	crash := t.judged(factsOf(&r.Snapshot))
	if crash == saved {
		return
	}

	t.Detector.UpdateCrash(crash)
	if crash.Verified && !saved.Verified {
		t.Logger.Info("mysqld's data is trusted again after its crash", "possible_loss", crash.PossibleLoss)
	}
}

// Unverified returns [state.CrashUnverified] if the observed server has crashed and may lack rows, and otherwise the
// zero condition. It may query the server.
func (t *Tracker) Unverified(ctx context.Context, obs state.Observation, view state.View) (state.Condition, error) {
	if err := t.Detector.Check(ctx, obs); err != nil {
		return state.Condition{}, err
	}
	crash, _ := t.Detector.Crash()
	return state.State{Conditions: Conditions(crash, Facts{View: view})}.Get(state.CrashUnverified), nil
}

// CompleteReport adds an unverified crash of the observed server to this node's report, because mysqld may have crashed
// and restarted since the report was made.
func (t *Tracker) CompleteReport(ctx context.Context, self *model.PeerState, view state.View) {
	crash, _ := t.Unverified(ctx, self.Observation, view)
	if crash.ID != "" && !self.Report.ReportedState().Has(crash.ID) {
		self.Report.Conditions = state.State{Conditions: self.Report.Conditions}.With(crash).Conditions
	}
}

// RecheckSince returns the time, by the local clock, of a crash after which all rows must be compared again. That is an
// unverified crash of the primary or of this node. The time is zero if there is none.
func (t *Tracker) RecheckSince(view state.View) (since time.Time, ofPrimary bool) {
	if c := CrashedPrimary(view); c.ID != "" {
		t.mu.Lock()
		defer t.mu.Unlock()
		if !t.primaryCrash.Equal(c.Since.Time) {
			t.primaryCrash, t.primaryLearned = c.Since, time.Now()
		}
		return t.primaryLearned, true
	}
	if crash, crashed := t.Detector.Crash(); crashed && !crash.Verified {
		return crash.DetectedAt.Add(time.Millisecond), false
	}
	return time.Time{}, false
}

// A server is in a crash loop if it has crashed crashLoopCount times within crashLoopWindow.
const (
	crashLoopCount  = 3
	crashLoopWindow = 10 * time.Minute
)

// CrashLoop returns [state.CrashLoop] if mysqld keeps crashing, and otherwise the zero condition.
func (t *Tracker) CrashLoop() state.Condition { return t.crashLoopAt(time.Now()) }

// CrashLoopConditions is the [pass.Check] for CrashLoop.
func (t *Tracker) CrashLoopConditions(s *pass.Snapshot) []state.Condition {
	if c := t.crashLoopAt(s.Now); c.ID != "" {
		return []state.Condition{c}
	}
	return nil
}

func (t *Tracker) crashLoopAt(now time.Time) state.Condition {
	if t.Detector.CrashesSince(now.Add(-crashLoopWindow)) < crashLoopCount {
		return state.Condition{}
	}
	return state.Condition{ID: state.CrashLoop, N: crashLoopCount, Span: state.SecondsOf(crashLoopWindow)}
}
