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

// showFailover kills the primary's mysqld and sidecar, waits for the client to write again, and brings the node back.
func (d *demo) showFailover(ctx context.Context, primary *lab.Node, client *lab.Load) error {
	if err := primary.WaitLossless(ctx, time.Minute); err != nil {
		return err
	}
	if _, err := client.LongestGap(ctx, time.Minute); err != nil { // starts a new measurement
		return err
	}

	begin := time.Now()
	if err := primary.Die(); err != nil {
		return err
	}
	d.printEvent(begin, "fault", "mysqld and the sidecar on "+primary.Name+" are killed with SIGKILL")

	failover, err := d.awaitFailover(ctx)
	if err != nil {
		return err
	}
	if !failover.Lossless {
		return errors.New("the failover was not lossless: " + failover.DataLossMessage)
	}
	d.printEvent(begin, "promoted", failover.To+" replaced "+primary.Name+"; semi-sync shows that it has every acknowledged write")

	downtime, err := client.LongestGap(ctx, time.Minute)
	if err != nil {
		return err
	}
	d.printEvent(begin, "writing", fmt.Sprintf("the client now writes to %s; write downtime %.1f s", failover.To, downtime.Seconds()))

	return d.showRejoin(ctx, primary, failover.To, begin)
}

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
func (d *demo) showRejoin(ctx context.Context, former *lab.Node, primary string, begin time.Time) error {
	if err := errors.Join(former.StartServer(ctx), former.StartSidecar()); err != nil {
		return err
	}
	d.printEvent(begin, "restarted", former.Name+" is started again, and comes up read-only")

	if err := former.WaitReplicating(ctx, healTimeout); err != nil {
		return err
	}
	if err := d.cluster.WaitAgreed(ctx, time.Minute); err != nil {
		return err
	}
	if record := takeSnapshot(ctx, former, begin, replicationResumed).record; record != nil && record.Archive != nil {
		count := state.TransactionCount(int64(record.Archive.Transactions))
		d.printEvent(begin, "archived", "resilver saved and rolled back "+count+" that no client saw succeed")
	}
	d.printEvent(begin, "rejoined", former.Name+" replicates from "+primary)
	return nil
}
