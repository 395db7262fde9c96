package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// commandTimeout limits a resilver command or a request to a sidecar.
const commandTimeout = 30 * time.Second

// Resilver runs resilver with these arguments against the node's sidecar and
// returns what it printed and its exit code. The error is nil for any exit
// code: it says that the command could not be run at all.
func (n *Node) Resilver(ctx context.Context, args ...string) (stdout, stderr string, code int, err error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, commandTimeout)
		defer cancel()
	}
	var out, errs strings.Builder
	cmd := newCommand(ctx, n.resilverBinary(), append(args, "--socket", n.AdminSocket)...)
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.Exited() {
		err = nil
	}
	if err != nil {
		return out.String(), errs.String(), -1, fmt.Errorf("%s: resilver %s: %w", n.Name, args[0], err)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode(), nil
}

// Run runs a resilver command on the node's machine, and returns an error unless it exits with 0.
func (n *Node) Run(ctx context.Context, args ...string) error {
	_, said, code, err := n.Resilver(ctx, args...)
	if err == nil && code != 0 {
		err = fmt.Errorf("resilver %s: exit %d: %s", strings.Join(args, " "), code, strings.TrimSpace(said))
	}
	return err
}

// Ask runs a command of resilver that prints JSON, and reads it.
func (n *Node) Ask(ctx context.Context, into any, args ...string) error {
	stdout, stderr, code, err := n.Resilver(ctx, append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	if code != 0 {
		return fmt.Errorf("%s: resilver %s: exit %d: %s", n.Name, args[0], code, strings.TrimSpace(stderr))
	}
	if err := json.Unmarshal([]byte(stdout), into); err != nil {
		return fmt.Errorf("%s: resilver %s: read its output: %w", n.Name, args[0], err)
	}
	return nil
}

// Status is what the node's sidecar says of the cluster, over its admin socket.
func (n *Node) Status(ctx context.Context) (admin.Status, error) {
	return callAdminAPI(ctx, n, (*admin.Client).Status)
}

// Plan is what the node's sidecar would do now, and why.
func (n *Node) Plan(ctx context.Context) (admin.Plan, error) {
	return callAdminAPI(ctx, n, (*admin.Client).Plan)
}

// History is what the node's sidecar knows of past rebuilds, newest first.
func (n *Node) History(ctx context.Context) ([]model.Record, error) {
	all, err := callAdminAPI(ctx, n, (*admin.Client).History)
	return slices.DeleteFunc(all, isLightweightFix), err
}

// Cures are the cures without a copy that it knows of.
func (n *Node) Cures(ctx context.Context) ([]model.Record, error) {
	all, err := callAdminAPI(ctx, n, (*admin.Client).History)
	return slices.DeleteFunc(all, func(r model.Record) bool { return !isLightweightFix(r) }), err
}

// Scan is how far its rows were compared with the primary's.
func (n *Node) Scan(ctx context.Context) (model.ScanStatus, error) {
	return callAdminAPI(ctx, n, (*admin.Client).Scan)
}

// isLightweightFix reports whether a history entry is of a recovery action that needed no clone.
func isLightweightFix(r model.Record) bool { return state.Remedy(r.Method).Lightweight() }

// StepSeconds is how long these steps of a rebuild took.
func StepSeconds(r *model.Record, steps ...state.Step) float64 {
	sum := 0.0
	for _, took := range r.Steps {
		if slices.Contains(steps, took.Name) {
			sum += took.Seconds
		}
	}
	return sum
}

func callAdminAPI[T any](ctx context.Context, n *Node, get func(*admin.Client, context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var none T
	client, err := admin.Dial(n.AdminSocket)
	if err != nil {
		return none, fmt.Errorf("%s: %w", n.Name, err)
	}
	answer, err := get(client, ctx)
	if err != nil {
		return none, fmt.Errorf("%s: %w", n.Name, err)
	}
	return answer, nil
}

// WaitAgreed waits until every sidecar knows a leader, sees every node, and
// all name the same primary and replicas, as the lab's own SQL sees them.
func (c *Cluster) WaitAgreed(ctx context.Context, within time.Duration) error {
	return WaitFor(ctx, within, "the sidecars to agree", func(ctx context.Context) (bool, string) {
		primary, err := c.Primary(ctx)
		if err != nil {
			return false, err.Error()
		}
		for _, n := range c.Members() {
			s, err := n.Status(ctx)
			if err != nil {
				return false, err.Error()
			}
			if seen := c.describeDisagreement(&s, primary); seen != "" {
				return false, n.Name + " reports: " + seen
			}
		}
		return true, ""
	})
}

// describeDisagreement describes the first way in which a status differs from a healthy cluster. It is empty if there is none.
func (c *Cluster) describeDisagreement(s *admin.Status, primary *Node) string {
	if s.Leader == "" {
		return "no Raft leader"
	}
	for _, n := range c.Nodes {
		seen, want := NodeIn(s, n.Name), state.RoleReplica
		if n == primary {
			want = state.RolePrimary
		}
		switch {
		case seen == nil:
			return n.Name + " is missing"
		case seen.Role != want:
			return fmt.Sprintf("%s is %s, health %s", n.Name, seen.Role, seen.Health)
		case seen.Health != state.HealthHealthy:
			return fmt.Sprintf("%s is %s: %s", n.Name, seen.Health, seen.Reason)
		}
	}
	if c.Arbiter != nil && !c.Arbiter.isHealthyArbiterIn(s) {
		return fmt.Sprintf("%s is not healthy: %+v", c.Arbiter.Name, s.Arbiters)
	}
	return ""
}

// NodeIn is a node's entry in a status; nil where it has none.
func NodeIn(s *admin.Status, name string) *admin.NodeStatus {
	i := slices.IndexFunc(s.Nodes, func(n admin.NodeStatus) bool { return n.Name == name })
	if i < 0 {
		return nil
	}
	return &s.Nodes[i]
}

// Self is the node's own entry in what its sidecar says.
func (n *Node) Self(ctx context.Context) (*admin.NodeStatus, error) {
	s, err := n.Status(ctx)
	if err != nil {
		return nil, err
	}
	self := NodeIn(&s, n.Name)
	if self == nil {
		return nil, fmt.Errorf("%s is missing from its own sidecar's status", n.Name)
	}
	return self, nil
}

// WaitRecorded waits until the sidecars' group holds a node for the primary.
func (c *Cluster) WaitRecorded(ctx context.Context, n *Node, within time.Duration) error {
	return WaitFor(ctx, within, n.Name+" to be recorded as the primary", func(ctx context.Context) (bool, string) {
		for _, node := range c.Members() {
			status, err := node.Status(ctx)
			if err != nil || status.Leader != node.Name {
				continue
			}
			primary, err := callAdminAPI(ctx, node, (*admin.Client).Primary)
			return err == nil && primary.Node == n.Name, fmt.Sprintf("%q, %v", primary.Node, err)
		}
		return false, "no Raft leader"
	})
}
