package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

const node = "node: {name: db1}\ncluster: {name: orders, join: [db1:7373]}\n"

func read(t *testing.T, text string) *Config {
	t.Helper()
	c, err := Load(strings.NewReader(text), "resilver.yaml")
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestNodeFileOverridesClusterWideSettings makes an exception for the lines that setup wrote, even after install has
// changed their mode.
func TestNodeFileOverridesClusterWideSettings(t *testing.T) {
	for name, c := range map[string]struct{ file, mode, former string }{
		"nothing":              {"", ModeObserve, FormerPrimaryLeave},
		"by setup":             {SetupPolicy, ModeObserve, FormerPrimaryLeave},
		"by install":           {strings.Replace(SetupPolicy, "observe", "heal", 1), ModeObserve, FormerPrimaryLeave},
		"by an earlier setup":  {"policy:\n  mode: heal # says what it would do; heal acts\n", ModeObserve, FormerPrimaryLeave},
		"a choice of the mode": {"policy:\n  mode: heal\n", ModeHeal, FormerPrimaryLeave},
		"another comment":      {"policy:\n  mode: heal # ann\n  former_primary: close # ann\n", ModeHeal, FormerPrimaryReadOnly},
		"in another section":   {"policy: {mode: heal, former_primary: leave}\n", ModeHeal, FormerPrimaryLeave},
	} {
		t.Run(name, func(t *testing.T) {
			file := read(t, node+c.file)
			got, refused := file.WithShared(map[string]string{"policy.mode": ModeObserve, "policy.former_primary": FormerPrimaryLeave, "policy.budget.node_per_day": "7"})
			if len(refused) > 0 || got.Policy.Mode != c.mode || got.Policy.FormerPrimary != c.former || got.Policy.Budget.NodePerDay != 7 {
				t.Errorf("%+v, refused %v", got.Policy, refused)
			}
			if back, _ := got.WithShared(nil); back.Policy.Mode != file.Policy.Mode || back.Policy.FormerPrimary != file.Policy.FormerPrimary || back.Policy.Budget != file.Policy.Budget {
				t.Errorf("taken back %+v, in the file %+v", back.Policy, file.Policy)
			}
		})
	}
}

// TestInvalidClusterWideSettingIsSkipped checks that it is reported, and that the others still apply.
func TestInvalidClusterWideSettingIsSkipped(t *testing.T) {
	file := read(t, node+"probe: {interval: 30s}\nlease: {critical_max: 3m}\nverify: {stall: 1m}\n")
	got, refused := file.WithShared(map[string]string{"policy.mode": ModeObserve, "policy.broken_for": "10s", "policy.cooldown": "1h"})
	if got.Policy.Mode != ModeObserve || got.Policy.BrokenFor != time.Minute || got.Policy.Cooldown != time.Hour {
		t.Errorf("%+v", got.Policy)
	}
	if len(refused) != 1 || refused[0].Path != "policy.broken_for" || !strings.Contains(refused.Error(), "probe.interval") || refused[0].Line != 0 {
		t.Errorf("refused: %v", refused)
	}
	file = read(t, node+"lease: {critical_max: 3m}\nverify: {stall: 1m}\n")
	if got, refused := file.WithShared(map[string]string{"verify.stall": "2m"}); got.Verify.Stall != time.Minute || len(refused) > 0 {
		t.Errorf("%v, refused %v", got.Verify.Stall, refused)
	}
	file = read(t, node+"lease: {critical_max: 6m}\n")
	if _, refused := file.WithShared(map[string]string{"verify.stall": "10m"}); !strings.Contains(refused.Error(), "lease.critical_max: ") {
		t.Errorf("refused: %v", refused)
	}
}

func TestEverySharedKeyAcceptsItsDisplayedValue(t *testing.T) {
	c := read(t, node+"policy: {errors: {3100: wait, 1950: rebuild}, drill: '@weekly', max_bytes: 1GiB}\nverify: {primary_only: [shop.scratch, logs]}\n")
	bare, settings := read(t, node), map[string]string{}
	keys := c.LiveKeys()
	for _, k := range keys {
		if k.Path == "donor.os_user" {
			continue
		}
		settings[k.Path] = k.Value
		if err := CheckShared(map[string]string{k.Path: k.Value}); err != nil {
			t.Error(err)
		}
		if CheckShared(map[string]string{k.Path: "{[}"}) == nil {
			t.Errorf("%s may be {[}", k.Path)
		}
	}
	got, refused := bare.WithShared(settings)
	if len(refused) > 0 {
		t.Fatal(refused)
	}
	for i, k := range got.LiveKeys() {
		if k.Value != keys[i].Value || k.Line != 0 || k.Value != c.LiveKeys()[i].Value {
			t.Errorf("%+v, want %+v", k, keys[i])
		}
	}
	for _, path := range []string{"mysql.socket", "policy", "policy.budget", "policy.modes", "policy.errors.3100", "lease.ttl", ""} {
		if CheckShared(map[string]string{path: "1"}) == nil {
			t.Errorf("%q may be set for all", path)
		}
	}
}

func TestLiveKeysNeedNoRestart(t *testing.T) {
	bare := read(t, node)
	for _, text := range []string{"policy: {cooldown: 1h}", "donor: {max_lag: 1m}", "verify: {exclude: [shop.tmp]}", "repair: {max_rows: 1}", "scan: {every: 1h}"} {
		if bare.NeedsRestart(read(t, node+text)) {
			t.Errorf("%s needs a new start", text)
		}
	}
	if !bare.NeedsRestart(read(t, node+"log: {level: debug}")) {
		t.Error("another level of the log needs none")
	}
}

// TestSettingsAreCheckedTogether covers settings that are valid only in combination.
func TestSettingsAreCheckedTogether(t *testing.T) {
	long := map[string]string{"policy.broken_for": "20m"}
	if err := CheckShared(long); err == nil || !strings.HasPrefix(err.Error(), "policy.systemic_window: ") {
		t.Errorf("longer than the window: %v", err)
	}
	long["policy.systemic_window"] = "30m"
	if err := CheckShared(long); err != nil {
		t.Error(err)
	}
}

// TestPerNodeKeysCannotBeSetClusterWide checks that they are ignored in the Raft state, whatever the file says, and
// that the other settings still apply.
func TestPerNodeKeysCannotBeSetClusterWide(t *testing.T) {
	var own []Key
	for field, value := range reflect.ValueOf(Default()).Elem().Fields() {
		if field.IsExported() {
			own = append(own, Default().keysOf(field.Tag.Get("yaml"), value)...)
		}
	}
	all := len(own)
	own = slices.DeleteFunc(own, func(k Key) bool { return IsShared(k.Path) })
	if shared, live := all-len(own), len(Default().LiveKeys()); shared != live-1 { // donor.os_user
		t.Errorf("%d keys may be set for all, and %d can change while a sidecar runs: one that names a user, program, path, right or address gets no tag shared, but an exception here", shared, live)
	}
	if len(own) < 40 {
		t.Fatalf("%d keys", len(own))
	}
	for _, text := range []string{node, node + "donor: {os_user: nobody}\n", node + "donor:\nmysql: {}\n"} {
		file := read(t, text)
		want, _ := file.WithShared(map[string]string{"policy.mode": ModeObserve})
		for _, k := range own {
			for _, value := range []string{k.Value, "mysql", "/bin/sh", "[/bin/sh]"} {
				got, refused := file.WithShared(map[string]string{k.Path: value, "policy.mode": ModeObserve})
				if !reflect.DeepEqual(got, want) || len(refused) != 1 || refused[0].Path != k.Path || CheckShared(map[string]string{k.Path: value}) == nil {
					t.Errorf("%s=%s: refused are %v", k.Path, value, refused)
				}
			}
		}
	}
}
