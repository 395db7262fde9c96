package liveconfig

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/gossip/consensus"
)

type fakeRaft struct {
	keys    map[string]consensus.Setting
	version uint64
}

func (r *fakeRaft) Settings() (map[string]consensus.Setting, uint64) { return r.keys, r.version }

// TestClusterWideSettingsApplyAtOnceAndSurviveReload also checks that each change is reported once.
func TestClusterWideSettingsApplyAtOnceAndSurviveReload(t *testing.T) {
	file := func(more string) *config.Config {
		c, err := config.Load(strings.NewReader("node: {name: db1}\ncluster: {name: orders, join: [db1:7373]}\n"+more), "resilver.yaml")
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	raft, told := &fakeRaft{}, 0
	s := New(file(""), raft, func(*config.Config) { told++ }, slog.New(slog.DiscardHandler))
	holds := func(mode string, brokenFor time.Duration) {
		t.Helper()
		for range 3 {
			if now, refused := s.Current(); now.Policy.Mode != mode || now.Policy.BrokenFor != brokenFor || len(refused) > 0 {
				t.Errorf("%s after %s, refused %v", now.Policy.Mode, now.Policy.BrokenFor, refused)
			}
		}
	}
	holds(config.ModeHeal, time.Minute)
	raft.keys, raft.version = map[string]consensus.Setting{"policy.mode": {Value: config.ModeObserve}, "policy.broken_for": {Value: "2m"}}, 7
	holds(config.ModeObserve, 2*time.Minute)
	s.Reload(file("policy: {broken_for: 3m}\n"))
	holds(config.ModeObserve, 3*time.Minute)
	if told != 3 {
		t.Errorf("told %d times", told)
	}
}
