package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// stopUnit queues a stop job for a unit. wait blocks until that job has finished.
func stopUnit(ctx context.Context, conn *dbus.Conn, name string) (wait func(context.Context) error, err error) {
	jobDone := make(chan string, 1)
	if _, err := conn.StopUnitContext(ctx, name, stopJobMode, jobDone); err != nil {
		return nil, fmt.Errorf("stop %s: %w", name, err)
	}

	return func(ctx context.Context) error {
		// The job's result is ignored, because only the unit's state afterwards matters.
		if _, err := waitForJob(ctx, conn, name, jobDone); err != nil {
			return fmt.Errorf("stop %s: %w", name, err)
		}
		return nil
	}, nil
}

func stopUnitAndWait(ctx context.Context, conn *dbus.Conn, name string) error {
	wait, err := stopUnit(ctx, conn, name)
	if err != nil {
		return err
	}
	return wait(ctx)
}

// waitForJob waits until a unit's job has finished, and returns the result that arrives on jobDone. The D-Bus signal for
// that may be lost, so it also polls the unit, and returns "" if the unit no longer has a job.
func waitForJob(ctx context.Context, conn *dbus.Conn, name string, jobDone <-chan string) (result string, err error) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case result := <-jobDone:
			return result, nil
		case <-tick.C:
			if unit, err := queryUnit(ctx, conn, name); err == nil && !unit.hasJob {
				return "", nil
			}
		}
	}
}

// resetFailed clears a unit's failed state and its start counter, like `systemctl reset-failed`. A unit that is not loaded
// has neither, so that is no error.
func resetFailed(ctx context.Context, conn *dbus.Conn, name string) error {
	err := conn.ResetFailedUnitContext(ctx, name)
	if err != nil && !strings.Contains(err.Error(), "not loaded") {
		return fmt.Errorf("reset %s: %w", name, err)
	}
	return nil
}

// ExpediteStart lets a queued start of the unit run without waiting for the units that it is ordered after. It does
// not start a unit that has no start job. It reports whether a start or restart of the unit is in progress.
func ExpediteStart(ctx context.Context, name string) (starting bool, err error) {
	err = withSystemd(ctx, requestTimeout, "expedite the start of "+name, func(ctx context.Context, conn *dbus.Conn) error {
		jobs, err := conn.ListJobsContext(ctx)
		i := slices.IndexFunc(jobs, func(job dbus.JobStatus) bool { return job.Unit == name })
		if err != nil || i < 0 {
			return err
		}

		// A restart job becomes a start job once the unit has stopped.
		job := jobs[i]
		starting = job.JobType == "start" || job.JobType == "restart"
		if job.JobType == "start" && job.Status == "waiting" {
			_, err = conn.StartUnitContext(ctx, name, "ignore-dependencies", nil)
		}
		return err
	})
	return starting, err
}
