package install

import (
	"strings"
	"testing"

	"resilver/config"
)

// TestNodeModeAgainstClusterMode checks that a node installed with heal follows the cluster-wide mode, and that a node
// installed with observe does not.
func TestNodeModeAgainstClusterMode(t *testing.T) {
	const node = "node: {name: db1}\ncluster: {name: orders, join: [db1:7373]}\n"
	p := &planner{configText: node + config.SetupPolicy}
	for _, mode := range []string{config.ModeObserve, config.ModeHeal, config.ModeObserve, config.ModeHeal} {
		if err := p.setMode(mode); err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Load(strings.NewReader(p.configText), "resilver.yaml")
		if err != nil {
			t.Fatal(err)
		}
		for _, all := range []string{config.ModeObserve, config.ModeHeal} {
			want := all
			if mode == config.ModeObserve {
				want = mode
			}
			if got, _ := cfg.WithShared(map[string]string{"policy.mode": all}); got.Policy.Mode != want {
				t.Errorf("%s here, %s for all: %s\n%s", mode, all, got.Policy.Mode, p.configText)
			}
		}
	}
}

func TestSetKeyPreservesTheRestOfTheFile(t *testing.T) {
	for name, c := range map[string]struct{ text, path, value, want string }{
		"a value":                 {"# mine\npolicy:\n  mode: observe # for now\nlog: {level: info}\n", "policy.mode", "heal", "# mine\npolicy:\n  mode: heal # for now\nlog: {level: info}\n"},
		"a quoted value":          {"policy: {mode: 'observe', broken_for: 5s}\n", "policy.mode", "heal", "policy: {mode: heal, broken_for: 5s}\n"},
		"after non-ASCII text":    {"node: {zone: zürich-süd, name: a}\n", "node.name", "b", "node: {zone: zürich-süd, name: b}\n"},
		"after a byte order mark": {"\ufeffpolicy: {mode: observe}\n", "policy.mode", "heal", "\ufeffpolicy: {mode: heal}\n"},
		"a dotted key":            {"policy: {broken_for: 5s}\npolicy.mode: observe # mine\n", "policy.mode", "heal", "policy: {broken_for: 5s}\npolicy.mode: heal # mine\n"},
		"beside a dotted key":     {"policy.broken_for: 5s\n", "policy.mode", "heal", "policy.broken_for: 5s\npolicy:\n  mode: heal\n"},
		"no such key":             {"policy:\n    broken_for: 5s\n", "policy.mode", "heal", "policy:\n    mode: heal\n    broken_for: 5s\n"},
		"no such key in one line": {"policy: {broken_for: 5s}\n", "policy.mode", "heal", "policy: {mode: heal, broken_for: 5s}\n"},
		"no such section":         {"node:\n  name: db1", "policy.mode", "heal", "node:\n  name: db1\npolicy:\n  mode: heal\n"},
		"a list in one line":      {"cluster:\n  join: [a:1, \"b:1\"] # all\n", "cluster.join", "[a:1]", "cluster:\n  join: [a:1] # all\n"},
		"a block list":            {"cluster:\n  join:\n    - a:1 # first\n    - b:1\n  name: x\n", "cluster.join", "[a:1, c:1]", "cluster:\n  join: [a:1, c:1]\n  name: x\n"},
		"an unindented list":      {"cluster:\n  join:\n  - a:1\n  - b:1\n  name: x\n", "cluster.join", "[a:1]", "cluster:\n  join: [a:1]\n  name: x\n"},
	} {
		got, err := setKey(c.text, c.path, c.value)
		if err != nil || got != c.want {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
	for _, bad := range []string{"", "a: [", "policy: heal\n", "policy:\n  mode: >-\n    observe\n"} {
		if got, err := setKey(bad, "policy.mode", "heal"); err == nil {
			t.Errorf("no error for %q, but %q", bad, got)
		}
	}
}

func TestClusterAddressesAreReadFromNestedAndDottedKeys(t *testing.T) {
	got, err := readClusterAddresses("cluster: {join: [a:1]}\ncluster.advertise: b\n")
	if err != nil || len(got.Join) != 1 || got.Advertise != "b" {
		t.Errorf("%+v, %v", got, err)
	}
}
