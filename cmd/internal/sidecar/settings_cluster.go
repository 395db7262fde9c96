package sidecar

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/config"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// effectiveSettings returns the value and origin on this node of every key that can change at run time.
func (s *Sidecar) effectiveSettings(context.Context) (model.Settings, error) {
	return s.settings.Describe(s.healGate), nil
}

// ignoredSettings returns the cluster-wide settings that cannot be applied on this node. If there are any, it also
// returns the configuration of each data node. `resilver doctor` uses that to name the configuration files that lack
// such a key.
func (d *daemon) ignoredSettings(ctx context.Context) (ignored []doctor.IgnoredSetting, nodes []admin.NodeConfig) {
	ignored = d.settings.Ignored()
	if len(ignored) == 0 {
		return nil, nil
	}

	configs, _ := d.Config(ctx) // the result marks the nodes that do not respond
	return ignored, configs.Nodes
}

// peerConfigTimeout is how long another node may take to report its settings.
const peerConfigTimeout = 3 * time.Second

// Config asks every data node for its effective settings. It omits arbiters, on which the policy has no effect.
func (s *member) Config(ctx context.Context) (admin.Config, error) {
	result := admin.Config{Node: s.cfg.Node.Name}
	for _, m := range s.roster().Nodes() {
		if m.Arbiter {
			continue
		}
		node := admin.NodeConfig{Name: m.Name}
		if !m.Alive {
			node.Unknown = "it is unreachable"
		}
		result.Nodes = append(result.Nodes, node)
	}
	slices.SortFunc(result.Nodes, func(a, b admin.NodeConfig) int { return strings.Compare(a.Name, b.Name) })

	ctx, cancel := context.WithTimeout(ctx, peerConfigTimeout)
	defer cancel()
	var requests sync.WaitGroup
	for i := range result.Nodes {
		node := &result.Nodes[i]
		if node.Unknown == "" {
			requests.Go(func() { node.Settings, node.Unknown = s.fetchSettings(ctx, node.Name) })
		}
	}
	requests.Wait()

	// `resilver config` shows the values of result.Node, so an arbiter names a data node that has responded.
	firstResponder := slices.IndexFunc(result.Nodes, func(n admin.NodeConfig) bool { return n.Unknown == "" })
	if firstResponder >= 0 && s.cfg.Node.Arbiter {
		result.Node = result.Nodes[firstResponder].Name
	}
	return result, nil
}

// fetchSettings returns a data node's effective settings, or the reason why they are unknown.
func (s *member) fetchSettings(ctx context.Context, node string) (effective model.Settings, unknownReason string) {
	if node == s.cfg.Node.Name {
		effective, _ = s.localSettings(ctx)
		return effective, ""
	}

	effective, err := s.peerPort.Client().Config(ctx, node)
	if err != nil {
		return effective, err.Error()
	}
	return effective, ""
}

// Configure sets or unsets cluster-wide settings. It waits briefly until the reachable nodes have applied them, and
// returns each node's effective settings.
func (s *member) Configure(ctx context.Context, req admin.ConfigRequest, by string) (admin.Config, error) {
	if len(req.Set) == 0 {
		return admin.Config{}, admin.UsageErrorf("specify a key")
	}
	changes, err := s.settings.Prepare(req.Set)
	if err != nil {
		return admin.Config{}, admin.UsageErrorf("%v", err)
	}

	if err := s.raft.UpdateSettings(ctx, changes, by); err != nil {
		return admin.Config{}, s.explainConfigureError(err, req)
	}

	_, version := s.raft.Settings()
	isOutdated := func(n admin.NodeConfig) bool { return n.Unknown == "" && n.Version < version }
	var result admin.Config
	err = retry.Until(ctx, peerConfigTimeout, peerConfigTimeout/30, func() (bool, error) {
		result, _ = s.Config(ctx)
		return !slices.ContainsFunc(result.Nodes, isOutdated), nil
	})
	if ctx.Err() != nil {
		return result, err
	}
	return result, nil // a timeout is not an error, because the result shows which nodes are outdated
}

// explainConfigureError returns the error to show to an operator when Raft did not commit a change of cluster-wide
// settings. If some nodes still need an upgrade of resilver, it reports err as a refusal. If observe mode could not be
// set for lack of a quorum, it adds how to set that mode on a single node.
func (s *member) explainConfigureError(err error, req admin.ConfigRequest) error {
	if len(s.raft.State().AwaitingUpgrade) > 0 {
		return admin.RefusedError(err.Error())
	}

	mode := req.Set["policy.mode"]
	setsObserveMode := mode != nil && *mode == config.ModeObserve
	if errors.Is(err, model.ErrNoQuorum) && setsObserveMode {
		return fmt.Errorf("%w (to set observe mode on a single node, run `resilver install --mode observe` on it)", err)
	}
	return err
}
