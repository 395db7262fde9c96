package sidecar

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/config"
	"resilver/gossip/consensus"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// effectiveSettings tells another node what holds here.
func (s *Sidecar) effectiveSettings(context.Context) (model.Settings, error) {
	now, refused := s.settings.current()
	group, version := s.raft.Settings()
	out := model.Settings{File: now.File(), Version: version}
	for _, k := range now.LiveKeys() {
		one := describeSetting(k, group)
		if i := slices.IndexFunc(refused, func(p config.Problem) bool { return p.Path == k.Path }); i >= 0 {
			one.Refused = refused[i].Message
		}
		out.Keys = append(out.Keys, one)
	}
	if now.Policy.Mode == config.ModeHeal {
		out.ObserveReason, out.Checking = s.healGate.waitReason()
	}
	return out, nil
}

func describeSetting(k config.Key, group map[string]consensus.Setting) model.Setting {
	out := model.Setting{Path: k.Path, Value: k.Value, From: model.FromDefault, Line: k.Line}
	set, shared := group[k.Path]
	switch {
	case k.BySetup:
		out.From = model.FromSetup
	case k.Line > 0:
		out.From = model.FromFile
	case shared && config.IsShared(k.Path):
		out.From, out.By, out.At = model.FromCluster, set.By, set.At
	}
	return out
}

// ignoredSettings are the settings for all nodes that do not hold here, and what the nodes' own
// files say where there are any.
func (d *daemon) ignoredSettings(ctx context.Context) (out []doctor.IgnoredSetting, nodes []admin.NodeConfig) {
	_, refused := d.settings.current()
	group, _ := d.raft.Settings()
	for _, p := range refused {
		if k, set := group[p.Path]; set {
			out = append(out, doctor.IgnoredSetting{Path: p.Path, Value: k.Value, By: k.By, Reason: p.Message, LocalOnly: !config.IsShared(p.Path)})
		}
	}
	if len(out) == 0 {
		return nil, nil
	}
	all, _ := d.Config(ctx) // it names those that do not answer
	return out, all.Nodes
}

// peerConfigTimeout is what another node gets for its answer.
const peerConfigTimeout = 3 * time.Second

// Config asks every data node for the settings in effect there. The policy has no effect on an arbiter.
func (s *member) Config(ctx context.Context) (admin.Config, error) {
	out := admin.Config{Node: s.cfg.Node.Name}
	for _, m := range s.knownNodes() {
		if m.Arbiter {
			continue
		}
		out.Nodes = append(out.Nodes, admin.NodeConfig{Name: m.Name})
		if !m.Alive {
			out.Nodes[len(out.Nodes)-1].Unknown = "it is unreachable"
		}
	}
	slices.SortFunc(out.Nodes, func(a, b admin.NodeConfig) int { return strings.Compare(a.Name, b.Name) })
	ctx, cancel := context.WithTimeout(ctx, peerConfigTimeout)
	defer cancel()
	var asked sync.WaitGroup
	for i := range out.Nodes {
		n := &out.Nodes[i]
		if n.Unknown == "" {
			asked.Go(func() { n.Settings, n.Unknown = s.fetchSettings(ctx, n.Name) })
		}
	}
	asked.Wait()

	// The values of out.Node are shown as the basis, so an arbiter names a node that has some.
	if i := slices.IndexFunc(out.Nodes, func(n admin.NodeConfig) bool { return n.Unknown == "" }); i >= 0 && s.cfg.Node.Arbiter {
		out.Node = out.Nodes[i].Name
	}
	return out, nil
}

func (s *member) fetchSettings(ctx context.Context, node string) (is model.Settings, unknown string) {
	if node == s.cfg.Node.Name {
		is, _ = s.localSettings(ctx)
		return is, ""
	}
	is, err := s.peerPort.Client().Config(ctx, node)
	switch {
	case errors.Is(err, model.ErrOlderRelease):
		return is, "its sidecar runs an older release that does not support cluster-wide settings"
	case err != nil:
		return is, err.Error()
	}
	return is, ""
}

// Configure sets keys for all nodes, and says what holds once those that are there have it.
func (s *member) Configure(ctx context.Context, r admin.ConfigRequest, by string) (admin.Config, error) {
	if len(r.Set) == 0 {
		return admin.Config{}, admin.Usage("specify a key")
	}
	set, err := normalizeSettings(r.Set)
	if err != nil {
		return admin.Config{}, admin.Usage("%v", err)
	}
	if err := s.checkSettings(set); err != nil {
		return admin.Config{}, admin.Usage("%v", err)
	}
	if err := s.raft.Configure(ctx, set, by); err != nil {
		if len(s.raft.State().AwaitingUpgrade) > 0 {
			err = &admin.Error{Code: admin.CodeRefused, Message: err.Error()}
		} else if mode := r.Set["policy.mode"]; errors.Is(err, model.ErrNoQuorum) && mode != nil && *mode == config.ModeObserve {
			err = fmt.Errorf("%w (to set observe mode on a single node, run `resilver install --mode observe` on it)", err)
		}
		return admin.Config{}, err
	}
	_, version := s.raft.Settings()
	var out admin.Config
	err = retry.Until(ctx, peerConfigTimeout, peerConfigTimeout/30, func() (bool, error) {
		out, _ = s.Config(ctx)
		return !slices.ContainsFunc(out.Nodes, func(n admin.NodeConfig) bool { return n.Unknown == "" && n.Version < version }), nil
	})
	if ctx.Err() != nil {
		return out, err
	}
	return out, nil // who has not got it yet is in there
}

// normalizeSettings respells the values so that nodes on an older release can parse them.
func normalizeSettings(set map[string]*string) (map[string]*string, error) {
	out := maps.Clone(set)
	for _, path := range slices.Sorted(maps.Keys(set)) {
		if set[path] == nil {
			continue
		}

		value, err := config.NormalizeShared(path, *set[path])
		if err != nil {
			return nil, err
		}
		out[path] = &value
	}
	return out, nil
}

// checkSettings refuses what no node could have, or this one, beside what was set before.
func (s *member) checkSettings(set map[string]*string) error {
	group, _ := s.raft.Settings()
	values := map[string]string{}
	for path, k := range group {
		values[path] = k.Value
	}
	_, before := s.settings.localConfig().WithShared(values)
	for path, value := range set {
		if _, is := group[path]; value == nil && !is {
			return fmt.Errorf("%s is not set cluster-wide; run `resilver config` to list the settings", path)
		}
		if value == nil {
			delete(values, path)
		} else {
			values[path] = *value
		}
	}
	// What another release has left there holds nowhere here, and is in nobody's way.
	maps.DeleteFunc(values, func(path, _ string) bool { return set[path] == nil && !config.IsShared(path) })
	if err := config.CheckShared(values); err != nil {
		return err
	}
	_, refused := s.settings.localConfig().WithShared(values)
	refused = slices.DeleteFunc(refused, func(p config.Problem) bool {
		return slices.ContainsFunc(before, func(b config.Problem) bool { return b.Path == p.Path })
	})
	if len(refused) > 0 {
		return refused
	}
	return nil
}
