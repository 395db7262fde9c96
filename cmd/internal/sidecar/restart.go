package sidecar

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"resilver/healing/topology/restart"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func (s *Sidecar) buildRestart() error {
	s.restarts = restart.New(restart.Options{
		Node:         s.cfg.Node.Name,
		Server:       s.server,
		Instance:     &s.instance,
		Files:        s.files,
		Leases:       s.raft,
		Replication:  s.replication,
		Role:         s.role,
		Config:       s.currentConfig,
		View:         s.gossip.View,
		MaxReportAge: s.maxReportAge(),
		PeerState:    s.replicationPeers().State,
		PeerPosition: func(ctx context.Context, node string) (string, error) { return s.restarter(node).Position(ctx) },
		TriggerProbe: func() { s.loop.TriggerProbe() }, // built later
		Failpoint:    s.opts.Failpoint,
		Logger:       s.opts.Logger,
	})
	return nil
}

// restarter returns the interface through which the named node's mysqld is restarted. For this node, or an empty name,
// that is the local component. For another node, it is a client of that node's sidecar.
func (s *Sidecar) restarter(node string) model.Restarter {
	if node == "" || node == s.cfg.Node.Name {
		return s.restarts
	}
	return s.peerPort.Client().Restarter(node)
}

// validateRestart returns a usage error if override names a safety check that a restart cannot skip, or if node is
// neither empty nor a data node.
func (d *daemon) validateRestart(node string, override []string) error {
	for _, id := range override {
		if !slices.Contains(restart.OverridableGuards(), id) {
			return admin.UsageErrorf("%q is not a safety check that a restart can override; use one of: %s", id, strings.Join(restart.OverridableGuards(), ", "))
		}
	}
	return d.checkDataNodeName(node)
}

// PlanRestart returns the steps that restart mysqld on the requested nodes, each with the results of its safety checks.
// It changes nothing. The replicas come first; the primary comes last, after a switchover.
func (d *daemon) PlanRestart(ctx context.Context, req admin.RestartPlanRequest) (admin.RestartPlan, error) {
	if err := d.validateRestart(req.Node, req.Override); err != nil {
		return admin.RestartPlan{}, err
	}

	cluster := d.raft.State()
	nodes := []string{cmp.Or(req.Node, d.cfg.Node.Name)}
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
		checks.Go(func() { d.checkRestartStep(ctx, &steps[i], stepReq) })
	}
	checks.Wait()
	return admin.RestartPlan{Steps: steps}, nil
}

// checkRestartStep evaluates the safety checks of one step of a restart plan, and stores the results in step. A step is
// either a switchover or the restart of one node's mysqld. If the request to the responsible sidecar fails, the error
// is stored as a failed safety check.
func (d *daemon) checkRestartStep(ctx context.Context, step *admin.RestartStep, req model.RestartRequest) {
	var err error
	if step.Action == admin.ActionSwitchover {
		var plan model.SwitchoverResult
		plan, err = d.dispatcher.Switchover(ctx, model.SwitchoverRequest{DryRun: true})
		step.To, step.Guards, step.Warnings = plan.To, plan.Guards, plan.Warnings
	} else {
		var check model.RestartCheck
		check, err = d.restarter(step.Node).CheckRestart(ctx, req)
		step.Guards, step.Warnings = check.Guards, check.Warnings
	}

	if err != nil {
		step.Guards = []model.Guard{failedSidecarGuard(step.Node, err)}
	}
}

// failedSidecarGuard returns a failed safety check that says that a request to the node's sidecar failed with err.
func failedSidecarGuard(node string, err error) model.Guard {
	guard := model.Guard{
		ID:      "sidecar",
		Verdict: model.Fail,
		Want:    "responds",
		Reason:  err.Error(),
	}
	guard.Hint = "check the sidecar of " + node + " with `resilver status`"
	if errors.Is(err, model.ErrOlderRelease) {
		guard.Hint = "upgrade resilver on " + node
	}
	return guard
}

// BeginRestart asks the sidecar of the requested node to start restarting its mysqld, and returns the restart's initial
// status. If that sidecar's safety checks fail, it returns them as an error.
func (d *daemon) BeginRestart(ctx context.Context, req model.RestartRequest, by string) (model.RestartStatus, error) {
	if err := d.validateRestart(req.Node, req.Override); err != nil {
		return model.RestartStatus{}, err
	}

	req.By = by
	check, err := d.restarter(req.Node).BeginRestart(ctx, req)
	switch {
	case errors.Is(err, model.ErrOlderRelease):
		return model.RestartStatus{}, admin.Refuse([]model.Guard{failedSidecarGuard(req.Node, err)})
	case err != nil:
		return model.RestartStatus{}, err
	case check.Started == nil:
		return model.RestartStatus{}, admin.Refuse(check.Guards)
	}
	return *check.Started, nil
}

// RestartStatus asks a node for its running or last restart.
func (d *daemon) RestartStatus(ctx context.Context, node string) (model.RestartStatus, error) {
	if err := d.checkDataNodeName(node); err != nil {
		return model.RestartStatus{}, err
	}
	return d.restarter(node).RestartStatus(ctx)
}
