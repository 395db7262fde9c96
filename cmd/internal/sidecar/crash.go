package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/healing/rows/scan"
	"resilver/healing/topology/recovery"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// crashProber checks a restarted server for a crash before the loop reports it. Otherwise a server that has crashed
// would appear healthy for a moment.
type crashProber struct {
	watchdog.Prober
	sidecar *Sidecar
}

// Observe probes mysqld, and has the crash detector check whether a restarted server has crashed. If that check fails,
// Observe returns a failed probe.
func (p crashProber) Observe(ctx context.Context) state.Observation {
	obs := p.Prober.Observe(ctx)
	if err := p.sidecar.crashes.Check(ctx, obs); err != nil {
		return state.Observation{At: obs.At, Err: "check for a crash: " + err.Error(), Failure: state.FailureOther}
	}
	return obs
}

// unverifiedCrashCondition returns the CrashUnverified condition if the observed server has crashed and may lack rows.
// Otherwise it returns the zero condition.
func (s *Sidecar) unverifiedCrashCondition(ctx context.Context, obs state.Observation) (state.Condition, error) {
	if err := s.crashes.Check(ctx, obs); err != nil {
		return state.Condition{}, err
	}
	crash, _ := s.crashes.Crash()
	conditions := recovery.Conditions(crash, recovery.Facts{View: s.gossip.View()})
	return state.State{Conditions: conditions}.Get(state.CrashUnverified), nil
}

// crashConditions returns the health conditions that a crash of the local mysqld, or of the primary's mysqld, has left.
// A crash may have lost rows, so the crashed server's data counts as unverified afterwards. After a local crash,
// crashConditions also checks whether the data can be trusted again, and saves the result.
func (s *Sidecar) crashConditions() []state.Condition {
	facts := recovery.Facts{
		Now:          time.Now(),
		View:         s.gossip.View(),
		MaxReportAge: s.maxReportAge(),
		Local:        s.lastObservation(),
		Accepted:     s.raft.State().Accepted,
	}
	crash, crashed := s.crashes.Crash()
	unresolved := crashed && (!crash.Verified || crash.PossibleLoss)
	if !unresolved && recovery.CrashedPrimary(facts.View).ID == "" {
		return nil
	}

	facts.Scan = recovery.Comparison{
		EqualSince:   s.scanner.EqualSince(),
		Differs:      s.scanner.DataCondition() != nil,
		Unrepairable: s.scanner.Unrepairable(),
	}

	// An observation from before the crash was detected describes the process that crashed.
	if unresolved && facts.Local.At.After(crash.DetectedAt.Time) {
		wasVerified := crash.Verified
		crash = recovery.UpdateCrash(crash, facts)
		s.crashes.UpdateCrash(crash)
		if crash.Verified && !wasVerified {
			s.opts.Logger.Info("mysqld's data is trusted again after its crash", "possible_loss", crash.PossibleLoss)
		}
	}
	return recovery.Conditions(crash, facts)
}

// primaryCrash records when this sidecar, by its own clock, learned of the primary's last crash.
type primaryCrash struct {
	mu            sync.Mutex
	reportedSince state.Stamp // as the primary reports it
	learned       time.Time
}

// learnedAt returns when this sidecar first learned of a crash of the primary, by the local clock. The crash is
// identified by reportedSince, the time that the primary reports for it. For a crash that it has not seen before,
// learnedAt stores and returns the current time.
func (p *primaryCrash) learnedAt(reportedSince state.Stamp) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.reportedSince.Equal(reportedSince.Time) {
		p.reportedSince = reportedSince
		p.learned = time.Now()
	}
	return p.learned
}

// unverifiedCrashForScan returns the time of a crash after which the row scanner must compare all rows again. That is a
// crash of the primary or of this node, if the crashed server's data has not been verified since. For the primary, the
// time is when this sidecar learned of the crash. The result is the zero value if there is no such crash.
func (s *Sidecar) unverifiedCrashForScan() scan.AfterCrash {
	if c := recovery.CrashedPrimary(s.gossip.View()); c.ID != "" {
		return scan.AfterCrash{Since: s.primaryCrash.learnedAt(c.Since), PrimaryUnverified: true}
	}
	if crash, crashed := s.crashes.Crash(); crashed && !crash.Verified {
		return scan.AfterCrash{Since: crash.DetectedAt.Add(time.Millisecond)}
	}
	return scan.AfterCrash{}
}
