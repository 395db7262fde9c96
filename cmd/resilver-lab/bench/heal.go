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

// injectedFault is the lab fault that triggers an automatic rebuild.
const injectedFault = "row-missing"

// automaticRebuild breaks the replica and lets resilver rebuild it. The clone time, the step durations and the times
// since the fault all come from this one rebuild.
func (tb *testbed) automaticRebuild() measurement {
	return tb.newMeasurement("automatic rebuild", func(ctx context.Context) error {
		start := time.Now()
		brokenAt, err := tb.breakReplica(ctx)
		if err != nil {
			return err
		}
		detectedAt, err := tb.waitForFaultDetection(ctx)
		if err != nil {
			return err
		}

		rebuild, cloneCPUSeconds, err := tb.waitForRebuildAndMeasureCPU(ctx, start)
		if err != nil {
			return err
		}
		if err := tb.waitForCatchUp(ctx, tb.replica); err != nil {
			return err
		}
		caughtUpAt := time.Now()
		if rebuild.Donor != tb.donor.Name {
			return fmt.Errorf("resilver cloned from %s, but the baseline cloned from %s", rebuild.Donor, tb.donor.Name)
		}

		gigabytes := float64(rebuild.Bytes) / 1e9
		tb.recordValue(cloneResilver, lab.StepSeconds(rebuild, state.StepStage))
		tb.recordValue(cloneDonorCPU, cloneCPUSeconds[tb.donor]/gigabytes)
		tb.recordValue(cloneRecipientCPU, cloneCPUSeconds[tb.replica]/gigabytes)

		untilLease := rebuild.Started.Sub(brokenAt)
		tb.recordDuration(healDetected, detectedAt.Sub(brokenAt))
		tb.recordDuration(healLease, untilLease)
		tb.recordValue(healReplicating, untilLease.Seconds()+lab.StepSeconds(rebuild, state.Steps()...))
		tb.recordDuration(healCaughtUp, caughtUpAt.Sub(brokenAt))

		for _, step := range rebuild.Steps {
			tb.figures.add(stepFigurePrefix+string(step.Name), step.Seconds)
		}
		return nil
	})
}

// waitForRebuildAndMeasureCPU waits for a full rebuild that started after since. It also returns the CPU seconds that
// each sidecar uses from now until the clone is complete. Call it only after waitForFaultDetection, whose frequent
// polling costs a sidecar more CPU than the clone.
func (tb *testbed) waitForRebuildAndMeasureCPU(ctx context.Context, since time.Time) (*model.Record, map[*lab.Node]float64, error) {
	beforeClone, err := tb.readSidecarUsage()
	if err != nil {
		return nil, nil, err
	}

	var afterClone map[*lab.Node]processUsage
	rebuild, err := tb.waitForFullRebuild(ctx, since, func(step state.Step) {
		cloneIsComplete := slices.Index(state.Steps(), step) > slices.Index(state.Steps(), state.StepStage)
		if afterClone == nil && cloneIsComplete {
			afterClone, _ = tb.readSidecarUsage() // the next poll retries after an error
		}
	})
	if err != nil {
		return nil, nil, err
	}
	if afterClone == nil {
		return nil, nil, errors.New("missed the end of the stage step")
	}

	cpuSeconds := map[*lab.Node]float64{}
	for node, after := range afterClone {
		cpuSeconds[node] = after.cpuSeconds - beforeClone[node].cpuSeconds
	}
	return rebuild, cpuSeconds, nil
}

// breakReplica injects injectedFault, and returns the time at which the replica's SQL thread was first seen stopped.
func (tb *testbed) breakReplica(ctx context.Context) (time.Time, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	injectionDone := make(chan error, 1)
	go func() { injectionDone <- tb.cluster.InjectFault(ctx, tb.replica, injectedFault) }()

	var lastPolledAt time.Time
	err := lab.Poll(ctx, bootTimeout, fastPollInterval, "the SQL thread to stop", func(ctx context.Context) (bool, string) {
		status, err := tb.replica.ReplicaStatus(ctx)
		lastPolledAt = time.Now()
		return err == nil && status["Replica_SQL_Running"] == "No", status["Replica_SQL_Running"]
	})
	if err != nil {
		cancel()
	}
	return lastPolledAt, errors.Join(err, <-injectionDone)
}

// waitForFaultDetection waits until the replica's sidecar diagnoses a fault that needs a rebuild, and returns that time.
func (tb *testbed) waitForFaultDetection(ctx context.Context) (time.Time, error) {
	isDetected := func(ctx context.Context) (bool, string) {
		plan, err := tb.replica.Plan(ctx)
		return err == nil && plan.Diagnosis.Class.NeedsRebuild(), fmt.Sprint(plan.Diagnosis.Class, err)
	}
	err := lab.Poll(ctx, bootTimeout, fastPollInterval, "the sidecar to detect the fault", isDetected)
	return time.Now(), err
}

// requestedRebuild measures the downtime of `resilver rebuild` on the healthy replica. That rebuild has the same
// steps as an automatic one, but does not wait for a fault to be confirmed.
func (tb *testbed) requestedRebuild(downtime, clientDowntime Figure) measurement {
	return tb.newMeasurement("rebuild by resilver", func(ctx context.Context) error {
		return tb.measureReadDowntime(ctx, clientDowntime, func(ctx context.Context) error {
			rebuild, err := tb.rebuildFrom(ctx, tb.donor)
			if err != nil {
				return err
			}
			tb.recordValue(downtime, *rebuild.OutageSeconds)
			return nil
		})
	})
}

// stepObserver is called with the current step each time a running rebuild is polled.
type stepObserver func(state.Step)

// rebuildFrom requests a rebuild of the replica from donor, and waits for it. It retries the request, because the
// cooldown of the previous rebuild may not have expired.
func (tb *testbed) rebuildFrom(ctx context.Context, donor *lab.Node, observers ...stepObserver) (*model.Record, error) {
	start := time.Now()
	request := func(ctx context.Context) (bool, string) {
		var response any
		err := tb.replica.RunResilverJSON(ctx, &response, "rebuild", "--from", donor.Name)
		return err == nil, fmt.Sprint(err)
	}
	if err := lab.Poll(ctx, bootTimeout, slowPollInterval, "the rebuild request to be accepted", request); err != nil {
		return nil, err
	}
	return tb.waitForFullRebuild(ctx, start, observers...)
}

// waitForFullRebuild is like waitForHealing, but fails unless the replica was healed by a clone.
func (tb *testbed) waitForFullRebuild(ctx context.Context, since time.Time, observers ...stepObserver) (*model.Record, error) {
	record, err := tb.waitForHealing(ctx, since, observers...)
	if err != nil {
		return record, err
	}
	if record.OutageSeconds == nil || record.Bytes == 0 {
		return record, fmt.Errorf("the rebuild cloned no data (method %s)", record.Method)
	}
	return record, nil
}

// waitForHealing waits for the end of a rebuild, repair or rejoin of the replica that started after since, and returns
// its history record. It fails unless the replica was healed.
func (tb *testbed) waitForHealing(ctx context.Context, since time.Time, observers ...stepObserver) (*model.Record, error) {
	var finished *model.Record
	err := lab.Poll(ctx, healTimeout, slowPollInterval, "the rebuild to finish", func(ctx context.Context) (bool, string) {
		status, err := tb.replica.OwnStatus(ctx)
		if err != nil {
			return false, err.Error()
		}
		if status.Rebuild != nil {
			for _, observe := range observers {
				observe(status.Rebuild.Step)
			}
			return false, string(status.Rebuild.Step)
		}

		history, err := tb.replica.RebuildHistory(ctx)
		for i, record := range history {
			isFinal := record.Outcome != "" && !record.CopyPending
			if record.Node == tb.replica.Name && record.Started.After(since) && isFinal {
				finished = &history[i]
			}
		}
		return finished != nil, fmt.Sprint(status.Health, " ", status.Reason, " ", err)
	})
	if err != nil {
		return finished, err
	}

	if finished.Outcome != model.Healed {
		return finished, fmt.Errorf("the rebuild finished with outcome %s: %s", finished.Outcome, finished.Error)
	}
	return finished, nil
}

func (tb *testbed) logStepDurations(record *model.Record) {
	for _, step := range record.Steps {
		tb.logf("      %-56s %s", step.Name, formatQuantity(step.Seconds, unitSeconds))
	}
}
