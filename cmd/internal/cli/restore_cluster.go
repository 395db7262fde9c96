package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/healing/backup"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// restoreCluster carries out `resilver restore --cluster`. target is nil for a backup alone. It shows the plan, and asks before it starts unless confirmed
// is true. It returns once the cluster accepts writes and every reachable node has the backup's data.
func (a *app) restoreCluster(ctx context.Context, req admin.RestoreRequest, target *backup.Target, confirmed bool) error {
	client, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	out := a.Stdout
	if a.wantsJSON() {
		out = io.Discard
	}
	request := func(dryRun bool) (admin.RestorePlan, error) {
		if !req.DryRun {
			awaitYieldingLease(ctx, client, out)
		}
		ctx, cancel := context.WithTimeout(ctx, planTimeout)
		defer cancel()
		r := req
		r.DryRun = dryRun
		return client.Restore(ctx, r)
	}

	req.Target = apiTarget(target)
	plan, err := request(true)
	switch failing := model.Failing(plan.Guards); {
	case err != nil:
		return err
	case req.DryRun && a.wantsJSON():
		return a.printJSON(plan)
	case len(failing) > 0:
		return a.reportRefusal("restore", admin.Refuse(failing))
	}
	printRestorePlan(out, plan, target, time.Now())
	if req.DryRun {
		return nil
	}
	if err := confirmRestore(confirmed); err != nil {
		return err
	}

	if target != nil { // a newer backup or segment must not change what the operator has confirmed
		req.Backup, req.Target, req.Confirmed = plan.Backup.ID, nil, plan.Backup.Replay
	}
	if plan, err = request(false); err != nil {
		return a.reportRefusal("restore", err)
	}
	safeFprintf(out, "restore %s started; it continues if this command ends. `resilver cancel` aborts it.\n", plan.ID)
	if err := a.followOperation(ctx, client, admin.RebuildResponse{ID: plan.ID, Token: plan.Token}); err != nil {
		return err
	}
	return awaitRestoredNodes(ctx, client, out, plan)
}

// leaseWait is how long a restore waits for a backup or a test. That is ample for the first backup of a new, empty cluster,
// which starts just when its operator wants to restore the lost one's.
const leaseWait = 5 * time.Minute

// awaitYieldingLease waits while a backup, a drill or a restore test holds the rebuild lease. The safety checks report any
// other holder, and any error.
func awaitYieldingLease(ctx context.Context, client *admin.Client, out io.Writer) {
	var lastLine string
	_ = retry.Until(ctx, leaseWait, followPollInterval, func() (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		response, _ := client.Lease(ctx)
		lease := response.Lease
		if lease == nil || lease.Kind().Yielding() == state.YieldsNever {
			return true, nil
		}
		if quote.Changed(&lastLine, lease.Holder+" "+lease.Kind().Activity()) {
			safeFprintf(out, "%s; waiting for up to %s. `resilver cancel` on %s ends it.\n", lastLine, state.FormatDuration(leaseWait), lease.Holder)
		}
		return false, nil
	})
}

// apiTarget converts a target, which may be nil, for the admin API.
func apiTarget(target *backup.Target) *model.RestoreTarget {
	switch {
	case target == nil:
		return nil
	case !target.Before.IsZero():
		return &model.RestoreTarget{Before: target.Before.String()}
	}
	return &model.RestoreTarget{Time: state.StampOf(target.Time)}
}

// confirmRestore returns nil if the operator has agreed to discard the current data. A script must say so with --yes.
func confirmRestore(confirmed bool) error {
	if confirmed {
		return nil
	}
	if !stdinIsTerminal() {
		return admin.UsageErrorf("nothing was changed: there is no terminal to confirm the restore on; add --yes")
	}
	agreed, err := confirm("Restore the cluster?")
	if err == nil && !agreed {
		return errors.New("nothing was changed")
	}
	return err
}

// printReplayPlan prints where a point-in-time restore ends. Times are in the zone of the target, or else in that of now.
func printReplayPlan(w io.Writer, plan admin.RestorePlan, target backup.Target, now time.Time) {
	b, replay := plan.Backup, plan.Backup.Replay
	zone := cmp.Or(target.Time, now).Location()
	moment := targetText(target)
	if replay.Timeline == 0 {
		moment = "its newest backup"
	}
	if target.Time.IsZero() {
		moment += ", " + timeText(replay.Time.In(zone))
	}

	safeFprintf(w, "Cluster %s goes back to %s, %s ago.\n", plan.Cluster, moment, state.FormatDuration(now.Sub(replay.Time.Time).Round(time.Second)))
	safeFprintf(w, "  From backup:    %s of %s, %s\n", b.ID, timeText(b.Taken.In(zone)), size.Text(b.Bytes))
	if replay.Timeline != 0 {
		safeFprintf(w, "  Binary logs:    about %s from timeline %d\n", size.Text(replay.Bytes), replay.Timeline)
	}
	if t := replay.LastIncluded; t != nil {
		safeFprintf(w, "  Last restored:  %s, committed %s\n", t.GTID, timeText(t.Committed.In(zone)))
	}
	if t := replay.FirstExcluded; t != nil {
		safeFprintf(w, "  First left out: %s, committed %s\n", t.GTID, timeText(t.Committed.In(zone)))
	}
	if replay.Warning != "" {
		safeFprintf(w, "  Warning:        %s\n", replay.Warning)
	}
}

// printRestorePlan prints what a restore does. target is nil unless it is a point-in-time restore.
func printRestorePlan(w io.Writer, plan admin.RestorePlan, target *backup.Target, now time.Time) {
	b := plan.Backup
	prepares, since, lacking := "unpacks and test-starts the backup", "the backup", "that the backup lacks"
	if target != nil {
		prepares, since, lacking = "unpacks the backup, replays the binary logs and test-starts the result", "that point", "after that point"
		printReplayPlan(w, plan, *target, now)
	} else {
		safeFprintf(w, "Cluster %s goes back to backup %s of %s (%s ago, %s).\n",
			plan.Cluster, b.ID, b.Taken, state.FormatDuration(now.Sub(b.Taken.Time).Round(time.Second)), size.Text(b.Bytes))
	}
	if b.SettingsWarning != "" {
		safeFprintf(w, "WARNING: %s.\n", b.SettingsWarning)
	}
	if len(b.Faults) > 0 {
		safeFprintf(w, "WARNING: backup %s: %s.\n", b.ID, b.Faults)
	}
	if plan.UpgradesBackup {
		safeFprintf(w, "The backup is of %s, and is upgraded to %s after it has been unpacked.\n", serverVersionText(b.Flavor, b.ServerVersion), plan.Series)
	}
	if b.Cluster != plan.Cluster {
		safeFprintf(w, "WARNING: the backup is of another cluster, %s.\n", b.Cluster)
	} else if plan.OtherCluster {
		safeFprintf(w, "The backup is of another cluster with the same name, such as one that this cluster replaces.\n")
	}

	writable := "and becomes the primary."
	if plan.AwaitsReplica {
		writable = "and becomes the primary. Because of semi-sync, writes resume only once one replica is rebuilt."
	}
	safeFprintf(w, "  1. %s %s. The cluster keeps serving, and stays untouched if that fails.\n", plan.Node, prepares)
	safeFprintf(w, "  2. The primary %s is fenced and replication stops. Write downtime begins.\n", plan.Primary)
	safeFprintf(w, "  3. %s swaps the backup in, %s\n", plan.Node, writable)
	safeFprintf(w, "  4. The other nodes are rebuilt one at a time, unless they are paused, delayed or filtered: %s.\n", strings.Join(plan.Others, ", "))
	if len(plan.Unreachable) > 0 {
		safeFprintf(w, "     Down now, and rebuilt on return: %s.\n", strings.Join(plan.Unreachable, ", "))
	}
	if len(plan.OnOtherSeries) > 0 {
		safeFprintf(w, "     WARNING: out of service until you install %s there, as on %s: %s.\n", plan.Series, plan.Node, strings.Join(plan.OnOtherSeries, ", "))
	}

	discarded := "all transactions since " + since
	if plan.OtherCluster {
		discarded = "all the data that this cluster has now"
	} else if plan.Discards != nil {
		discarded = state.TransactionCount(*plan.Discards) + " " + lacking
	}
	keeper := plan.Primary
	if slices.Contains(plan.Unreachable, keeper) {
		keeper = plan.Node
	}
	safeFprintf(w, "DATA LOSS: this discards %s, and whatever clients write until step 2.\n", discarded)
	safeFprintf(w, "%s keeps its present datadir until you delete it. Accounts and passwords go back too, except resilver's and replication's.\n", keeper)

	omitted := omittedRowsLines(b.Incomplete, b.MemoryTables)
	for _, line := range omitted {
		safeFprintf(w, "%s\n", line)
	}
	if len(omitted) > 0 {
		safeFprintf(w, "These tables hold up step 4. Convert them on %s, or run `resilver rebuild --override engines` on each other node before clients write to them.\n", plan.Node)
	}
}

// stuckAfter is how long a restore may show no rebuild before the command stops waiting for the remaining nodes.
const stuckAfter = time.Minute

// failoverReadyWithin is how long the command waits, after the last rebuild, for automatic failover to become ready.
// Semi-sync needs a few seconds for that, in which `resilver status` would ask the operator to fix a healthy cluster.
const failoverReadyWithin = 10 * time.Second

// awaitRestoredNodes shows the progress of the rebuilds that follow a restore, until the primary is writable and no
// reachable node has data from before.
func awaitRestoredNodes(ctx context.Context, client statusClient, out io.Writer, plan admin.RestorePlan) error {
	var lastLine string
	activeAt := time.Now()
	for retry.Wait(ctx, followPollInterval) == nil {
		statusCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		status, err := client.Status(statusCtx)
		cancel()

		progress := restoreProgressOf(status, plan.ID)
		if err == nil && progress.done {
			if len(progress.down) == 0 {
				awaitFailoverReady(ctx, client, status)
			}
			printRestoreResult(out, status, progress.down)
			return nil
		}
		if progress.rebuilding != "" {
			activeAt = time.Now()
			if quote.Changed(&lastLine, progress.rebuilding) {
				safeFprintf(out, "%s\n", lastLine)
			}
		}
		if time.Since(activeAt) > stuckAfter {
			reason := cmp.Or(progress.waiting, status.Writes.Reason+"; see `resilver status`")
			return errors.Join(fmt.Errorf("%s has the backup's data, but the restore is not complete: %s", plan.Node, reason), err)
		}
	}
	return errors.New("stopped showing progress; the other nodes are still being rebuilt, see `resilver status --watch`")
}

// awaitFailoverReady waits while the status says that automatic failover is not ready, for at most failoverReadyWithin.
func awaitFailoverReady(ctx context.Context, client statusClient, status admin.Status) {
	ctx, cancel := context.WithTimeout(ctx, failoverReadyWithin)
	defer cancel()
	for status.Failover != nil && !status.Failover.Ready && retry.Wait(ctx, followPollInterval) == nil {
		status, _ = client.Status(ctx) // an error ends the wait
	}
}

// restoreProgress is how far the rebuilds after a restore have got.
type restoreProgress struct {
	done       bool
	rebuilding string   // describes the running rebuild, if any
	waiting    string   // describes a reachable node that is not being rebuilt yet, if any
	down       []string // the nodes that cannot be rebuilt until they return
}

func restoreProgressOf(status admin.Status, id string) (p restoreProgress) {
	if status.Restore == nil || status.Restore.ID != id {
		return p
	}
	for _, node := range status.Nodes {
		conditions := state.State{Conditions: node.Conditions}
		switch {
		case !status.Restore.Replaces(node.Name):
		case node.Rebuild != nil:
			p.rebuilding = fmt.Sprintf("rebuilding %s from %s: %s", node.Name, node.Rebuild.Donor, cmp.Or(node.Rebuild.Step, state.StepPreflight))
		case conditions.Has(state.SidecarUnreachable), conditions.Is(state.Dead):
			p.down = append(p.down, node.Name)
		default:
			p.waiting = node.Name + " is not being rebuilt; `resilver plan` on " + node.Name + " says why"
		}
	}
	p.done = p.rebuilding == "" && p.waiting == "" && status.Writes.Node != ""
	return p
}

func printRestoreResult(w io.Writer, status admin.Status, down []string) {
	safeFprintf(w, "The cluster is restored, and %s accepts writes.\n", status.Writes.Node)
	if len(down) > 0 {
		safeFprintf(w, "Not rebuilt yet, because they are down: %s. Start their sidecars and mysqld.\n", strings.Join(down, ", "))
	}
	safeFprintf(w, "The data from before stays on %s until you delete it; `resilver history` shows where.\n", strings.Join(status.Restore.Keepers, ", "))
}
