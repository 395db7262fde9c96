package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// showFailover kills the primary's mysqld and sidecar, waits for the client to write again, and restarts the killed node.
func (d *demo) showFailover(ctx context.Context, primary *lab.Node, client *lab.Load) error {
	if err := primary.WaitReadyForLosslessFailover(ctx, time.Minute); err != nil {
		return err
	}
	if _, err := client.LongestGap(ctx, time.Minute); err != nil { // starts a new measurement
		return err
	}

	start := time.Now()
	if err := primary.KillAll(); err != nil {
		return err
	}
	d.printEvent(start, "fault", "mysqld and the sidecar on "+primary.Name+" are killed with SIGKILL")

	failover, err := d.awaitFailover(ctx)
	if err != nil {
		return err
	}
	if !failover.Lossless {
		return errors.New("the failover was not lossless: " + failover.DataLossMessage)
	}
	d.printEvent(start, "promoted", failover.To+" replaced "+primary.Name+"; semi-sync shows that it has every acknowledged write")

	downtime, err := client.LongestGap(ctx, time.Minute)
	if err != nil {
		return err
	}
	d.printEvent(start, "writing", fmt.Sprintf("the client now writes to %s; write downtime %.1f s", failover.To, downtime.Seconds()))

	return d.showRejoin(ctx, primary, failover.To, start)
}

// awaitFailover waits until the status of db1 lists a failover, and returns it.
func (d *demo) awaitFailover(ctx context.Context) (failover admin.RecentFailover, err error) {
	err = lab.WaitFor(ctx, time.Minute, "a failover", func(ctx context.Context) (bool, string) {
		status, err := d.cluster.Node(1).Status(ctx)
		if err != nil || len(status.RecentFailovers) == 0 {
			return false, fmt.Sprint(status.Writes, err)
		}
		failover = status.RecentFailovers[0]
		return true, ""
	})
	return failover, err
}

// showRejoin restarts the former primary, and waits until resilver has made it a replica.
func (d *demo) showRejoin(ctx context.Context, formerPrimary *lab.Node, newPrimary string, start time.Time) error {
	if err := errors.Join(formerPrimary.StartServer(ctx), formerPrimary.StartSidecar()); err != nil {
		return err
	}
	d.printEvent(start, "restarted", formerPrimary.Name+" is started again, and comes up read-only")

	if err := formerPrimary.WaitReplicating(ctx, healTimeout); err != nil {
		return err
	}
	if err := d.cluster.WaitAllHealthy(ctx, time.Minute); err != nil {
		return err
	}

	record := takeSnapshot(ctx, formerPrimary, start, replicationResumed).record
	if record != nil && record.Archive != nil {
		count := state.TransactionCount(int64(record.Archive.Transactions))
		d.printEvent(start, "archived", "resilver saved and rolled back "+count+" that no client saw succeed")
	}
	d.printEvent(start, "rejoined", formerPrimary.Name+" replicates from "+newPrimary)
	return nil
}
