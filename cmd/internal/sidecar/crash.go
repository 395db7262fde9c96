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

// crashProber checks a restarted server before the loop reports it: otherwise it would be healthy
// for a moment.
type crashProber struct {
	watchdog.Prober
	sidecar *Sidecar
}

func (p crashProber) Observe(ctx context.Context) state.Observation {
	obs := p.Prober.Observe(ctx)
	if err := p.sidecar.crashes.Check(ctx, obs); err != nil {
		return state.Observation{At: obs.At, Err: "check for a crash: " + err.Error(), Failure: state.FailureOther}
	}
	return obs
}

// unverifiedCrashCondition says whether the observed server has crashed and may lack rows.
func (s *Sidecar) unverifiedCrashCondition(ctx context.Context, obs state.Observation) (state.Condition, error) {
	if err := s.crashes.Check(ctx, obs); err != nil {
		return state.Condition{}, err
	}
	crash, _ := s.crashes.Crash()
	conditions := recovery.Conditions(crash, recovery.Facts{View: s.gossip.View()})
	return state.State{Conditions: conditions}.Get(state.CrashUnverified), nil
}

// crashConditions advances the check of this node's last crash, and returns what follows from it
// or from a crash of the primary.
func (s *Sidecar) crashConditions() []state.Condition {
	facts := recovery.Facts{Now: time.Now(), View: s.gossip.View(), MaxReportAge: s.maxReportAge(), Local: s.lastObservation(), Accepted: s.raft.State().Accepted}
	crash, crashed := s.crashes.Crash()
	open := crashed && (!crash.Verified || crash.PossibleLoss)
	if !open && recovery.CrashedPrimary(facts.View).ID == "" {
		return nil
	}

	facts.Scan = recovery.Comparison{EqualSince: s.scanner.EqualSince(), Differs: s.scanner.DataCondition() != nil, Unrepairable: s.scanner.Unrepairable()}
	if open && facts.Local.At.After(crash.DetectedAt.Time) { // an older observation is of the run that crashed
		before := crash
		crash = recovery.UpdateCrash(crash, facts)
		s.crashes.Resolve(crash)
		if crash.Verified && !before.Verified {
			s.opts.Logger.Info("mysqld's data is trusted again after its crash", "possible_loss", crash.PossibleLoss)
		}
	}
	return recovery.Conditions(crash, facts)
}

// primaryCrash is when this sidecar, by its own clock, learned of the primary's last crash.
type primaryCrash struct {
	mu            sync.Mutex
	reportedSince state.Stamp // as the primary reports it
	learned       time.Time
}

func (p *primaryCrash) learnedAt(since state.Stamp) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.reportedSince.Equal(since.Time) {
		p.reportedSince, p.learned = since, time.Now()
	}
	return p.learned
}

// scanAfterCrash is what the comparison of rows has to do about crashes.
func (s *Sidecar) scanAfterCrash() scan.AfterCrash {
	if c := recovery.CrashedPrimary(s.gossip.View()); c.ID != "" {
		return scan.AfterCrash{Since: s.primaryCrash.learnedAt(c.Since), PrimaryUnverified: true}
	}
	if crash, crashed := s.crashes.Crash(); crashed && !crash.Verified {
		return scan.AfterCrash{Since: crash.DetectedAt.Add(time.Millisecond)}
	}
	return scan.AfterCrash{}
}
