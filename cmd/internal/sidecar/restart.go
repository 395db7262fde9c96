package sidecar

import (
	"context"
	"slices"
	"strings"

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
		PeerPosition: func(ctx context.Context, node string) (string, error) {
			return s.peerPort.Client().Restarter(node).Position(ctx)
		},
		TriggerProbe: s.latest.TriggerProbe,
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

// RestartStatus asks a node for its running or last restart.
func (d *daemon) RestartStatus(ctx context.Context, node string) (model.RestartStatus, error) {
	if err := d.checkDataNodeName(node); err != nil {
		return model.RestartStatus{}, err
	}
	return d.restarter(node).RestartStatus(ctx)
}

func (s *Sidecar) restartPlanner() restart.Planner {
	return restart.Planner{Node: s.cfg.Node.Name, Restarter: s.restarter, Switchover: s.dispatcher.Switchover}
}

// PlanRestart returns the steps that restart mysqld on the requested nodes. It changes nothing.
func (d *daemon) PlanRestart(ctx context.Context, req admin.RestartPlanRequest) (admin.RestartPlan, error) {
	if err := d.validateRestart(req.Node, req.Override); err != nil {
		return admin.RestartPlan{}, err
	}
	return d.restartPlanner().Plan(ctx, req, d.raft.State()), nil
}

// BeginRestart asks the sidecar of the requested node to start restarting its mysqld, and returns the restart's initial
// status. If that sidecar's safety checks fail, it returns them as an error.
func (d *daemon) BeginRestart(ctx context.Context, req model.RestartRequest, by string) (model.RestartStatus, error) {
	if err := d.validateRestart(req.Node, req.Override); err != nil {
		return model.RestartStatus{}, err
	}

	req.By = by
	return d.restartPlanner().Begin(ctx, req)
}
