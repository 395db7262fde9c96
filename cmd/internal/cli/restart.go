package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/healing/topology/restart"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

const restartHelp = `Restart mysqld on NODE, on this node, or with --all on every node in turn. Use it
to apply a change to the option files. Run it on any data node.

resilver first validates the option files of all these nodes. Each replica then
leaves the load balancers, shuts down cleanly, starts, catches up and loads its
buffer pool. The primary comes last, after a switchover, which is the only write
downtime.

The command halts at the first node that does not come back. If you interrupt
it, the node that is restarting finishes on its own, and no other is stopped.`

const (
	restartPollInterval = 250 * time.Millisecond
	// warmUpPollInterval is longer, because each request probes the server.
	warmUpPollInterval = time.Second
	// settleTimeout is how long a refused step is retried after another step. Gossip lags behind a node that is back.
	settleTimeout = 20 * time.Second
	// sidecarReturnTimeout is how long a sidecar may be unreachable during a restart, which it resumes when it returns.
	sidecarReturnTimeout = time.Minute
)

func (a *app) restartCommand() *cobra.Command {
	var req admin.RestartPlanRequest
	var planOnly bool
	c := &cobra.Command{
		Use:     "restart [NODE | --all]",
		GroupID: "operations",
		Args:    cobra.MaximumNArgs(1),
		Short:   "Restart mysqld on one node, or on all in turn (rolling restart)",
		Long:    restartHelp,
		Example: "  resilver restart --all --plan\n  resilver restart --all\n  resilver restart db2",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				req.Node = args[0]
			}
			switch {
			case len(args) > 0 && req.All:
				return &usageError{errors.New("name a node or use --all, not both")}
			case len(args) > 0 && req.Node == "":
				return &usageError{errors.New("the node name is empty; `resilver status` lists the nodes")}
			}
			return a.restart(c.Context(), req, planOnly)
		},
	}

	c.Flags().BoolVar(&req.All, "all", false, "restart every replica, switch over, and restart the former primary")
	c.Flags().BoolVar(&planOnly, "plan", false, "show the steps and safety checks without changing anything")
	c.Flags().StringSliceVar(&req.Override, "override", nil,
		"safety checks to ignore if they fail: "+strings.Join(restart.OverridableGuards(), ", "))
	return c
}

// restart asks the sidecar for the steps of a mysqld restart, and runs them in order. With planOnly, it only prints
// them. If a safety check of any step fails in the plan, it returns an error without stopping a server.
func (a *app) restart(ctx context.Context, req admin.RestartPlanRequest, planOnly bool) error {
	client, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	plan, err := client.PlanRestart(ctx, req)
	if err != nil {
		return err
	}

	failing := plan.Failing()
	switch {
	case planOnly && a.wantsJSON():
		return a.printJSON(plan)
	case planOnly:
		a.printRestartPlan(plan)
		return nil
	case len(failing) > 0:
		err = fmt.Errorf("no server was stopped: %w", admin.Refuse(failing))
	default:
		rolling := &rollingRestart{app: a, client: client, req: req, steps: plan.Steps}
		err = rolling.run(ctx)
	}

	if refusal, ok := errors.AsType[*admin.Error](err); ok && !a.wantsJSON() {
		printFailedGuards(a.Stdout, refusal.Guards)
	}
	if err == nil && a.wantsJSON() {
		return a.printJSON(plan)
	}
	return err
}

func restartStepText(step admin.RestartStep) string {
	switch {
	case step.Action == admin.ActionRestart:
		return "restart " + step.Node
	case step.To == "":
		return "switch over from " + step.Node
	}
	return "switch over from " + step.Node + " to " + step.To
}

func (a *app) printRestartPlan(plan admin.RestartPlan) {
	if failing := plan.Failing(); len(failing) > 0 {
		a.printf("the restart would be refused: %s\n", failedGuardsText(failing))
	}
	for i, step := range plan.Steps {
		a.printf("%d. %s\n", i+1, restartStepText(step))
	}

	for _, step := range plan.Steps {
		a.printf("\n%s:\n", restartStepText(step))
		for _, warning := range step.Warnings {
			a.printf("WARNING: %s\n", warning)
		}
		printGuards(a.Stdout, step.Guards)
	}
}

// rollingRestart carries out a plan one step at a time, and records the results in its steps.
type rollingRestart struct {
	app    *app
	client *admin.Client
	req    admin.RestartPlanRequest
	steps  []admin.RestartStep
	// mayHaveStopped means that the current step has, or may have, stopped its server.
	mayHaveStopped bool
}

// printProgress prints a progress message, except with -o json.
func (r *rollingRestart) printProgress(format string, args ...any) {
	if !r.app.wantsJSON() {
		r.app.printf(format, args...)
	}
}

// run runs the steps in order, and records the duration of each. It stops at the first step that fails.
func (r *rollingRestart) run(ctx context.Context) error {
	for i := range r.steps {
		step := &r.steps[i]
		for _, warning := range step.Warnings {
			r.printProgress("WARNING: %s\n", warning)
		}

		began := time.Now()
		r.mayHaveStopped = false
		if err := r.runStep(ctx, step, i > 0); err != nil {
			return r.haltError(ctx, i, err)
		}
		step.Done = true
		step.Seconds = new(time.Since(began).Seconds())
	}
	return nil
}

// runStep runs one step of a rolling restart: a replica's restart or a switchover. afterPreviousStep is true for all
// steps but the first. If a safety check refuses such a step, runStep retries it for up to settleTimeout. The other
// sidecars may not have learned yet that the node restarted by the previous step is back.
func (r *rollingRestart) runStep(ctx context.Context, step *admin.RestartStep, afterPreviousStep bool) error {
	perform := r.restartReplica
	if step.Action == admin.ActionSwitchover {
		perform = r.switchOver
	}
	if !afterPreviousStep {
		return perform(ctx, step)
	}

	return retry.Until(ctx, settleTimeout, 2*restartPollInterval, func() (bool, error) {
		err := perform(ctx, step)
		return err == nil || toAdminError(err).Code != admin.CodeRefused, err
	})
}

// switchOver moves the primary role away from step.Node, so that the node can be restarted as a replica. It records the
// new primary in step.To. It requests no switchover if another node is already the primary.
func (r *rollingRestart) switchOver(ctx context.Context, step *admin.RestartStep) error {
	// A failover or another switchover may already have replaced the primary. A second switchover could then promote
	// the node that is still to be restarted.
	primary, err := r.client.Primary(ctx)
	if err != nil {
		return err
	}
	if primary.Node != step.Node {
		step.To = primary.Node
		r.printProgress("%s is already the primary\n", primary.Node)
		return nil
	}

	result, err := r.client.Switchover(ctx, model.SwitchoverRequest{})
	if err != nil {
		return err
	}
	step.To = result.To
	step.WriteDowntimeSeconds = result.WriteDowntimeSeconds
	if !r.app.wantsJSON() {
		result.Warnings = nil // they were printed before this step began
		r.app.printSwitchover(result, false)
	}
	return nil
}

var restartPhaseTexts = map[model.RestartPhase]string{
	model.RestartDraining:   "leaving the load balancers",
	model.RestartRestarting: "restarting mysqld",
	model.RestartCatchingUp: "catching up",
}

// restartReplica asks the sidecar to restart mysqld on step.Node, and prints each phase. It returns once the replica
// has caught up and loaded its buffer pool, or the restart has failed. It sets no overall timeout, because the sidecar
// limits each phase.
func (r *rollingRestart) restartReplica(ctx context.Context, step *admin.RestartStep) error {
	began := time.Now()
	req := model.RestartRequest{Node: step.Node, Override: r.req.Override, Rolling: r.req.All}
	status, err := r.client.BeginRestart(ctx, req)
	if err != nil {
		return err
	}

	r.mayHaveStopped = true
	var printedPhase model.RestartPhase
	for status.Running() {
		if status.Phase != printedPhase {
			printedPhase = status.Phase
			r.printProgress("%s: %s\n", step.Node, restartPhaseTexts[printedPhase])
		}
		if status, err = r.nextStatus(ctx, status); err != nil {
			return err
		}
	}

	if status.Phase == model.RestartFailed {
		r.mayHaveStopped = !status.NotStopped
		return errors.New(withFix(status.Error, status.Hint))
	}
	r.printProgress("%s: restarted in %.1f s\n", step.Node, time.Since(began).Seconds())
	return r.awaitWarmUp(ctx, status)
}

// awaitWarmUp waits while a restarted server loads its buffer pool, so that the next step neither promotes a cold
// server nor leaves all reads to it. The sidecar limits the wait. If the sidecar does not respond, awaitWarmUp returns
// nil, and the next step's safety checks decide whether to continue.
func (r *rollingRestart) awaitWarmUp(ctx context.Context, status model.RestartStatus) error {
	if status.WarmingUp {
		r.printProgress("%s: loading its buffer pool (policy.warmup_timeout limits the wait)\n", status.Node)
	}

	for status.WarmingUp {
		if err := retry.Wait(ctx, warmUpPollInterval); err != nil {
			return err
		}
		var err error
		if status, err = r.client.RestartStatus(ctx, status.Node); err != nil {
			break
		}
	}
	return ctx.Err()
}

// nextStatus waits for one poll interval, and returns the current status of a mysqld restart. last is the previous
// status of the same restart. nextStatus returns an error if the sidecar stays unreachable for sidecarReturnTimeout, or
// no longer knows that restart.
func (r *rollingRestart) nextStatus(ctx context.Context, last model.RestartStatus) (status model.RestartStatus, err error) {
	if err := retry.Wait(ctx, restartPollInterval); err != nil {
		return status, err
	}

	err = retry.Until(ctx, sidecarReturnTimeout, restartPollInterval, func() (bool, error) {
		status, err = r.client.RestartStatus(ctx, last.Node)
		return err == nil, err
	})
	switch {
	case err != nil:
		return status, fmt.Errorf("its outcome is unknown; the sidecar of %s completes it once it runs: %w",
			last.Node, err)
	case status.ID != last.ID:
		return status, fmt.Errorf("its outcome is unknown, because %s no longer has a record of it; see `resilver status`", last.Node)
	}
	return status, nil
}

// haltError returns the error for a rolling restart that has failed or was interrupted at stepIndex. The error names
// that step, and lists the commands that restart the remaining nodes.
func (r *rollingRestart) haltError(ctx context.Context, stepIndex int, cause error) error {
	step := r.steps[stepIndex]
	if ctx.Err() != nil {
		cause = errors.New("interrupted; if this step has begun, the sidecars complete it. Follow it with `resilver status`")
	}

	if r.mayHaveStopped {
		stepIndex++ // the suggested commands must not restart this node again
	}
	var remaining []string
	for _, later := range r.steps[stepIndex:] {
		if later.Action != admin.ActionRestart {
			continue
		}
		args := []string{"resilver", "restart", later.Node}
		if len(r.req.Override) > 0 {
			args = append(args, "--override", strings.Join(r.req.Override, ","))
		}
		remaining = append(remaining, "`"+quote.Shell(args...)+"`")
	}
	if len(remaining) == 0 || len(r.steps) == 1 {
		return fmt.Errorf("%s: %w", restartStepText(step), cause)
	}
	return fmt.Errorf("%s: %w. The remaining nodes were not restarted; to continue afterwards, run %s",
		restartStepText(step), cause, strings.Join(remaining, ", then "))
}
