package restart

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// Planner serves `resilver restart` on the node where the operator runs it.
type Planner struct {
	Node string
	// Restarter returns the named node's [Manager], or a client of it. An empty name stands for this node.
	Restarter  func(node string) model.Restarter
	Switchover func(context.Context, model.SwitchoverRequest) (model.SwitchoverResult, error)
}

// Plan returns the steps that restart mysqld on the requested nodes, each with the results of its safety checks.
// It changes nothing. The replicas come first; the primary comes last, after a switchover.
func (p Planner) Plan(ctx context.Context, req admin.RestartPlanRequest, cluster model.ConsensusState) admin.RestartPlan {
	nodes := []string{cmp.Or(req.Node, p.Node)}
	if req.All {
		nodes = slices.Compact(slices.Sorted(slices.Values(append(cluster.DataNodes(), nodes...))))
	}
	primary := ""
	if cluster.Primary != nil {
		primary = cluster.Primary.Node
	}

	var steps []admin.RestartStep
	for _, node := range nodes {
		if node != primary {
			steps = append(steps, admin.RestartStep{Action: admin.ActionRestart, Node: node})
		}
	}
	if slices.Contains(nodes, primary) {
		steps = append(steps,
			admin.RestartStep{Action: admin.ActionSwitchover, Node: primary},
			admin.RestartStep{Action: admin.ActionRestart, Node: primary},
		)
	}

	var checks sync.WaitGroup
	for i := range steps {
		stepReq := model.RestartRequest{Override: req.Override, Rolling: req.All, AfterSwitchover: steps[i].Node == primary}
		checks.Go(func() { p.checkRestartStep(ctx, &steps[i], stepReq) })
	}
	checks.Wait()
	return admin.RestartPlan{Steps: steps}
}

// checkRestartStep evaluates the safety checks of one step of a restart plan, and stores the results in step. A step is
// either a switchover or the restart of one node's mysqld. If the request to the responsible sidecar fails, the error
// is stored as a failed safety check.
func (p Planner) checkRestartStep(ctx context.Context, step *admin.RestartStep, req model.RestartRequest) {
	var err error
	if step.Action == admin.ActionSwitchover {
		var plan model.SwitchoverResult
		plan, err = p.Switchover(ctx, model.SwitchoverRequest{DryRun: true})
		step.To, step.Guards, step.Warnings = plan.To, plan.Guards, plan.Warnings
	} else {
		var check model.RestartCheck
		check, err = p.Restarter(step.Node).CheckRestart(ctx, req)
		step.Guards, step.Warnings = check.Guards, check.Warnings
	}

	if err != nil {
		step.Guards = []model.Guard{failedSidecarGuard(step.Node, err)}
	}
}

// failedSidecarGuard returns a failed safety check that says that a request to the node's sidecar failed with err.
func failedSidecarGuard(node string, err error) model.Guard {
	return model.Guard{
		ID:      "sidecar",
		Verdict: model.Fail,
		Want:    "responds",
		Reason:  err.Error(),
		Hint:    "check the sidecar of " + node + " with `resilver status`",
	}
}

// Begin asks the sidecar of the requested node to start restarting its mysqld, and returns the restart's initial
// status. If that sidecar's safety checks fail, it returns them as an error.
func (p Planner) Begin(ctx context.Context, req model.RestartRequest) (model.RestartStatus, error) {
	check, err := p.Restarter(req.Node).BeginRestart(ctx, req)
	switch {
	case err != nil:
		return model.RestartStatus{}, err
	case check.Started == nil:
		return model.RestartStatus{}, admin.Refuse(check.Guards)
	}
	return *check.Started, nil
}
