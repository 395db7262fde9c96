package admin

import (
	"context"
	"net/http"
	"net/url"

	"resilver/watchdog/model"
)

// Restarts is the part of a [Daemon] that serves `resilver restart`. An empty node name means the daemon's own node.
type Restarts interface {
	// PlanRestart returns the steps and their safety checks, and changes nothing.
	PlanRestart(ctx context.Context, r RestartPlanRequest) (RestartPlan, error)
	// BeginRestart returns once a replica's sidecar has started the restart, which then continues on its own.
	BeginRestart(ctx context.Context, r model.RestartRequest, by string) (model.RestartStatus, error)
	// RestartStatus describes a node's running or last restart.
	RestartStatus(ctx context.Context, node string) (model.RestartStatus, error)
}

// RestartPlanRequest says which nodes to restart.
type RestartPlanRequest struct {
	Node     string
	All      bool
	Override []string
}

// RestartPlan lists the steps of `resilver restart` in order.
type RestartPlan struct {
	Steps []RestartStep `json:"steps"`
}

// RestartAction is what a [RestartStep] does.
type RestartAction string

// The actions.
const (
	ActionRestart    RestartAction = "restart"
	ActionSwitchover RestartAction = "switchover"
)

// RestartStep is the restart of Node, or a switchover from Node to To.
type RestartStep struct {
	Action   RestartAction `json:"action"`
	Node     string        `json:"node"`
	To       string        `json:"to,omitempty"`
	Guards   []model.Guard `json:"guards"`
	Warnings []string      `json:"warnings"`

	// The CLI fills in the remaining fields as it carries out the step.
	Done                 bool     `json:"done"`
	Seconds              *float64 `json:"seconds,omitempty"`
	WriteDowntimeSeconds *float64 `json:"write_downtime_seconds,omitempty"`
}

// Failing returns the safety checks that do not pass, collected from all steps. A check that fails in the same way in
// several steps is listed once.
func (p RestartPlan) Failing() (failing []model.Guard) {
	seen := map[model.Guard]bool{}
	for _, step := range p.Steps {
		for _, guard := range model.Failing(step.Guards) {
			if !seen[guard] {
				failing = append(failing, guard)
			}
			seen[guard] = true
		}
	}
	return failing
}

// handleRestartPlan returns the steps and safety checks for restarting mysqld on the node that the query names, or on
// all nodes. It restarts nothing.
func (s *Server) handleRestartPlan(r *http.Request, _ string) (any, error) {
	query := r.URL.Query()
	req := RestartPlanRequest{Node: query.Get("node"), All: query.Get("all") == "true", Override: query["override"]}
	if req.All && req.Node != "" {
		return nil, UsageErrorf("name a node or use --all, not both")
	}
	return s.opts.Daemon.PlanRestart(r.Context(), req)
}

func (s *Server) handleRestartStatus(r *http.Request, _ string) (any, error) {
	return s.opts.Daemon.RestartStatus(r.Context(), r.URL.Query().Get("node"))
}

// PlanRestart returns the steps and safety checks for restarting mysqld on one node or on all nodes. It restarts
// nothing.
func (c *Client) PlanRestart(ctx context.Context, r RestartPlanRequest) (RestartPlan, error) {
	query := url.Values{"node": {r.Node}, "override": r.Override}
	if r.All {
		query.Set("all", "true")
	}
	return get[RestartPlan](ctx, c, "restart/plan?"+query.Encode())
}

// BeginRestart starts restarting a replica's mysqld, and returns the restart's initial status.
func (c *Client) BeginRestart(ctx context.Context, r model.RestartRequest) (out model.RestartStatus, err error) {
	err = c.post(ctx, "restart", r, &out)
	return out, err
}

// RestartStatus describes a node's running or last restart.
func (c *Client) RestartStatus(ctx context.Context, node string) (model.RestartStatus, error) {
	return get[model.RestartStatus](ctx, c, "restart?"+url.Values{"node": {node}}.Encode())
}
