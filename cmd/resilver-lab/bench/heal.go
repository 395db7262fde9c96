package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// injectedFault is what a heal cures.
const injectedFault = "row-missing"

// automaticRebuild breaks the replica and lets it heal by itself: the copy, the steps and
// the times between fault and end are all of the same rebuild.
func (s *testbed) automaticRebuild() measurement {
	return measurement{s, "automatic rebuild", func(ctx context.Context) error {
		began := time.Now()
		broken, err := s.breakReplica(ctx)
		if err != nil {
			return err
		}
		noticed, err := s.waitForFaultDetection(ctx)
		if err != nil {
			return err
		}
		before, err := s.readSidecarUsage() // to be asked so often costs them more than the copy
		if err != nil {
			return err
		}
		var staged map[*lab.Node]processUsage
		r, err := s.waitForFullRebuild(ctx, began, func(step state.Step) {
			if staged == nil && slices.Index(state.Steps(), step) > slices.Index(state.Steps(), state.StepStage) {
				staged, _ = s.readSidecarUsage()
			}
		})
		if err != nil {
			return err
		}
		if staged == nil {
			return errors.New("missed the end of the stage step")
		}
		if err := s.waitForCatchUp(ctx, s.replica); err != nil {
			return err
		}
		caughtUp := time.Now()
		if r.Donor != s.donor.Name {
			return fmt.Errorf("resilver cloned from %s, but the baseline cloned from %s", r.Donor, s.donor.Name)
		}
		s.recordValue(cloneResilver, lab.StepSeconds(r, state.StepStage))
		gigabytes := float64(r.Bytes) / 1e9
		s.recordValue(cloneDonorCPU, (staged[s.donor].cpuSeconds-before[s.donor].cpuSeconds)/gigabytes)
		s.recordValue(cloneRecipientCPU, (staged[s.replica].cpuSeconds-before[s.replica].cpuSeconds)/gigabytes)
		s.recordDuration(healDetected, noticed.Sub(broken))
		s.recordDuration(healLease, r.Started.Sub(broken))
		s.recordValue(healReplicating, r.Started.Sub(broken).Seconds()+lab.StepSeconds(r, state.Steps()...))
		s.recordDuration(healCaughtUp, caughtUp.Sub(broken))
		for _, took := range r.Steps {
			s.figures.add(stepFigurePrefix+string(took.Name), took.Seconds)
		}
		return nil
	}}
}

// breakReplica breaks the replica and returns when its applier was seen stopped.
func (s *testbed) breakReplica(ctx context.Context) (time.Time, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- s.cluster.Break(ctx, s.replica, injectedFault) }()
	var at time.Time
	err := lab.Poll(ctx, bootTimeout, fastPollInterval, "the SQL thread to stop", func(ctx context.Context) (bool, string) {
		status, err := s.replica.Replica(ctx)
		at = time.Now()
		return err == nil && status["Replica_SQL_Running"] == "No", status["Replica_SQL_Running"]
	})
	if err != nil {
		cancel()
	}
	return at, errors.Join(err, <-done)
}

// waitForFaultDetection waits until the replica's sidecar knows that it is broken.
func (s *testbed) waitForFaultDetection(ctx context.Context) (time.Time, error) {
	err := lab.Poll(ctx, bootTimeout, fastPollInterval, "the sidecar to detect the fault", func(ctx context.Context) (bool, string) {
		plan, err := s.replica.Plan(ctx)
		return err == nil && plan.Diagnosis.Class.NeedsRebuild(), fmt.Sprint(plan.Diagnosis.Class, err)
	})
	return time.Now(), err
}

// requestedRebuild asks for a rebuild of the healthy replica: the same steps, without
// the time until a fault is believed.
func (s *testbed) requestedRebuild(outage, client Figure) measurement {
	return measurement{s, "rebuild by resilver", func(ctx context.Context) error {
		return s.measureReadDowntime(ctx, client, func(ctx context.Context) error {
			r, err := s.rebuildFrom(ctx, s.donor)
			if err == nil {
				s.recordValue(outage, *r.OutageSeconds)
			}
			return err
		})
	}}
}

// rebuildFrom asks until a rebuild begins: the last one's cooldown may not be
// over.
func (s *testbed) rebuildFrom(ctx context.Context, donor *lab.Node, at ...func(state.Step)) (*model.Record, error) {
	began := time.Now()
	err := lab.Poll(ctx, bootTimeout, slowPollInterval, "the rebuild request to be accepted", func(ctx context.Context) (bool, string) {
		var answer any
		err := s.replica.Ask(ctx, &answer, "rebuild", "--from", donor.Name)
		return err == nil, fmt.Sprint(err)
	})
	if err != nil {
		return nil, err
	}
	return s.waitForFullRebuild(ctx, began, at...)
}

// waitForFullRebuild waits until the replica has healed by a copy.
func (s *testbed) waitForFullRebuild(ctx context.Context, since time.Time, at ...func(state.Step)) (*model.Record, error) {
	r, err := s.waitForHealing(ctx, since, at...)
	if err == nil && (r.OutageSeconds == nil || r.Bytes == 0) {
		err = fmt.Errorf("the rebuild cloned no data (method %s)", r.Method)
	}
	return r, err
}

// waitForHealing waits until the replica has healed by something that began after a moment,
// and tells at of the steps on the way.
func (s *testbed) waitForHealing(ctx context.Context, since time.Time, at ...func(state.Step)) (*model.Record, error) {
	var found *model.Record
	err := lab.Poll(ctx, healTimeout, slowPollInterval, "the rebuild to finish", func(ctx context.Context) (bool, string) {
		self, err := s.replica.Self(ctx)
		if err != nil {
			return false, err.Error()
		}
		if self.Rebuild != nil {
			for _, tell := range at {
				tell(self.Rebuild.Step)
			}
			return false, string(self.Rebuild.Step)
		}
		records, err := s.replica.History(ctx)
		for i, r := range records {
			if r.Node == s.replica.Name && r.Started.After(since) && r.Outcome != "" && !r.CopyPending {
				found = &records[i]
			}
		}
		return found != nil, fmt.Sprint(self.Health, " ", self.Reason, " ", err)
	})
	if err == nil && found.Outcome != model.Healed {
		err = fmt.Errorf("the rebuild finished with outcome %s: %s", found.Outcome, found.Error)
	}
	return found, err
}

func (s *testbed) logStepDurations(r *model.Record) {
	for _, took := range r.Steps {
		s.logf("      %-56s %s", took.Name, formatQuantity(took.Seconds, unitSeconds))
	}
}
