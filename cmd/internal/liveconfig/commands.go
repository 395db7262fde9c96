package liveconfig

import (
	"fmt"
	"maps"
	"slices"

	"resilver/config"
	"resilver/gossip/consensus"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
)

// Describe returns the value and origin of every key that can change at run time, and whether gate delays healing.
func (s *Settings) Describe(gate *HealGate) model.Settings {
	cfg, refused := s.Current()
	clusterWide, version := s.raft.Settings()

	result := model.Settings{File: cfg.File(), Version: version}
	for _, key := range cfg.LiveKeys() {
		setting := describeSetting(key, clusterWide)
		if i := slices.IndexFunc(refused, func(p config.Problem) bool { return p.Path == key.Path }); i >= 0 {
			setting.Refused = refused[i].Message
		}
		result.Keys = append(result.Keys, setting)
	}

	if cfg.Policy.Mode == config.ModeHeal {
		result.ObserveReason, result.Checking = gate.WaitReason()
	}
	return result
}

// describeSetting returns a key's value and its origin: `resilver setup`, the file, the cluster or the default.
func describeSetting(key config.Key, clusterWide map[string]consensus.Setting) model.Setting {
	setting := model.Setting{
		Path:  key.Path,
		Value: key.Value,
		From:  model.FromDefault,
		Line:  key.Line,
	}
	recorded, isRecorded := clusterWide[key.Path]

	switch {
	case key.BySetup:
		setting.From = model.FromSetup
	case key.Line > 0:
		setting.From = model.FromFile
	case isRecorded && config.IsShared(key.Path):
		setting.From = model.FromCluster
		setting.By = recorded.By
		setting.At = recorded.At
	}
	return setting
}

// Ignored returns the cluster-wide settings that cannot be applied on this node.
func (s *Settings) Ignored() (ignored []doctor.IgnoredSetting) {
	_, refused := s.Current()
	clusterWide, _ := s.raft.Settings()
	for _, problem := range refused {
		if setting, ok := clusterWide[problem.Path]; ok {
			ignored = append(ignored, doctor.IgnoredSetting{
				Path:      problem.Path,
				Value:     setting.Value,
				By:        setting.By,
				Reason:    problem.Message,
				LocalOnly: !config.IsShared(problem.Path),
			})
		}
	}
	return ignored
}

// Prepare validates changes of the cluster-wide settings, and returns them in the form in which Raft must store them.
// The map holds new values by configuration key. A nil value unsets its key.
func (s *Settings) Prepare(changes map[string]*string) (map[string]*string, error) {
	changes, err := normalizeSettings(changes)
	if err != nil {
		return nil, err
	}
	return changes, s.checkSettings(changes)
}

// normalizeSettings returns a copy of changes in which each value is spelled so that older releases can parse it. The
// map holds new values by configuration key. A nil value unsets its key, and is kept.
func normalizeSettings(changes map[string]*string) (map[string]*string, error) {
	out := maps.Clone(changes)
	for _, path := range slices.Sorted(maps.Keys(changes)) {
		if changes[path] == nil {
			continue
		}

		value, err := config.NormalizeShared(path, *changes[path])
		if err != nil {
			return nil, err
		}
		out[path] = &value
	}
	return out, nil
}

// checkSettings validates changes together with the existing cluster-wide settings; a nil value unsets a key. It
// refuses a result that is invalid on every node, or that this node could not apply.
func (s *Settings) checkSettings(changes map[string]*string) error {
	clusterWide, _ := s.raft.Settings()
	values := settingValues(clusterWide)
	_, refusedBefore := s.Local().WithShared(values)

	for path, value := range changes {
		if value != nil {
			values[path] = *value
			continue
		}
		if _, isSet := clusterWide[path]; !isSet {
			return fmt.Errorf("%s is not set cluster-wide; run `resilver config` to list the settings", path)
		}
		delete(values, path)
	}

	// Another release may have stored keys that this one does not apply cluster-wide. They must not block a change.
	maps.DeleteFunc(values, func(path, _ string) bool { return changes[path] == nil && !config.IsShared(path) })
	if err := config.CheckShared(values); err != nil {
		return err
	}

	_, refused := s.Local().WithShared(values)
	newlyRefused := slices.DeleteFunc(refused, func(p config.Problem) bool {
		return slices.ContainsFunc(refusedBefore, func(old config.Problem) bool { return old.Path == p.Path })
	})
	if len(newlyRefused) > 0 {
		return newlyRefused
	}
	return nil
}
