package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// stopUnit asks for the stop; wait returns when that job has ended.
func stopUnit(ctx context.Context, c *dbus.Conn, name string) (wait func(context.Context) error, err error) {
	ended := make(chan string, 1)
	if _, err := c.StopUnitContext(ctx, name, stopJobMode, ended); err != nil {
		return nil, fmt.Errorf("stop %s: %w", name, err)
	}
	return func(ctx context.Context) error {
		// Whatever the result: what counts is how the unit is afterwards.
		if _, err := waitForJob(ctx, c, name, ended); err != nil {
			return fmt.Errorf("stop %s: %w", name, err)
		}
		return nil
	}, nil
}

// waitForJob waits for the end of a job of the unit; should the signal for it be
// lost, the unit says that it has none.
func waitForJob(ctx context.Context, c *dbus.Conn, name string, ended <-chan string) (result string, err error) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case result := <-ended:
			return result, nil
		case <-tick.C:
			if u, err := queryUnit(ctx, c, name); err == nil && !u.hasJob {
				return "", nil
			}
		}
	}
}

// resetFailed forgets failures and the count of starts; a unit that is not
// loaded has neither.
func resetFailed(ctx context.Context, c *dbus.Conn, name string) error {
	err := c.ResetFailedUnitContext(ctx, name)
	if err != nil && !strings.Contains(err.Error(), "not loaded") {
		return fmt.Errorf("reset %s: %w", name, err)
	}
	return nil
}

// ExpediteStart lets a queued start of the unit run without waiting for the units that it is ordered after. It does
// not start a unit that has no start job. It reports whether a start or restart of the unit is in progress.
func ExpediteStart(ctx context.Context, name string) (starting bool, err error) {
	err = withSystemd(ctx, requestTimeout, "expedite the start of "+name, func(ctx context.Context, c *dbus.Conn) error {
		jobs, err := c.ListJobsContext(ctx)
		i := slices.IndexFunc(jobs, func(job dbus.JobStatus) bool { return job.Unit == name })
		if err != nil || i < 0 {
			return err
		}

		// A restart job becomes a start job once the unit has stopped.
		job := jobs[i]
		starting = job.JobType == "start" || job.JobType == "restart"
		if job.JobType == "start" && job.Status == "waiting" {
			_, err = c.StartUnitContext(ctx, name, "ignore-dependencies", nil)
		}
		return err
	})
	return starting, err
}
