package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func fromEnvironment(t *testing.T, environ ...string) *Config {
	t.Helper()
	environ = append(environ, "RESILVER_CLUSTER_NAME=orders", "RESILVER_CLUSTER_JOIN=db1:7373, db2:7373", "PATH=/bin", "RESILVER_SERVICE_HOST=10.0.0.1")
	text, err := FromEnvironment(environ, map[string]string{"mysql.service.kind": ServiceSupervise, "policy.mode": ModeObserve})
	if err != nil {
		t.Fatal(err)
	}
	c, err := Load(strings.NewReader(text), "generated")
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return c
}

func TestFromEnvironment(t *testing.T) {
	c := fromEnvironment(t, "RESILVER_POLICY_BROKEN_FOR=5s", "RESILVER_POLICY_MODE=heal", "RESILVER_REBUILD_DEADLINES={rehearse: 5m}",
		"RESILVER_REBUILD_PRESERVE=a b, c", "RESILVER_VERIFY_EXCLUDE=percona,*.tmp_*", "RESILVER_NODE_ZONE=12", "RESILVER_NODE_DONOR=false", "RESILVER_REPAIR_MAX_ROWS=7", "RESILVER_STATE_DIR=/srv/a # b")
	if c.Policy.BrokenFor != 5*time.Second || c.Policy.Mode != ModeHeal || c.MySQL.Service.Kind != ServiceSupervise || c.Node.Zone != "12" || c.Node.Donor ||
		c.Repair.MaxRows != 7 || c.StateDir != "/srv/a # b" || c.Rebuild.Deadlines["rehearse"] != 5*time.Minute {
		t.Errorf("read as %+v", c)
	}
	if !slices.Equal(c.Cluster.Join, []string{"db1:7373", "db2:7373"}) || !slices.Equal(c.Rebuild.Preserve, []string{"a", "b", "c"}) || !slices.Equal(c.Verify.Exclude, []string{"percona", "*.tmp_*"}) {
		t.Errorf("lists are %q, %q and %q", c.Cluster.Join, c.Rebuild.Preserve, c.Verify.Exclude)
	}
}

// TestEveryKeyHasAVariable checks that the names are unique, and that setting the default changes nothing.
func TestEveryKeyHasAVariable(t *testing.T) {
	all := variablePaths("", reflect.ValueOf(Default()).Elem())
	c, environ := Default(), []string{}
	for name, path := range all {
		if path == "cluster.name" || path == "cluster.join" || path == "rebuild.deadlines" {
			continue
		}
		v, _, ok := c.lookup(path)
		if !ok {
			t.Fatalf("%s leads to %s, which is no key", name, path)
		}
		environ = append(environ, name+"="+formatValue(v))
	}
	if len(all) < 80 {
		t.Errorf("only %d variables", len(all))
	}
	got, want := fromEnvironment(t, environ...), fromEnvironment(t, "RESILVER_POLICY_MODE=heal", "RESILVER_MYSQL_SERVICE_KIND=systemd")
	if got.NeedsRestart(want) {
		t.Errorf("the defaults as variables give\n%+v, want\n%+v", got, want)
	}
}

func TestMisspeltVariables(t *testing.T) {
	for environ, want := range map[string]string{
		"RESILVER_POLICY_MOD=observe": "RESILVER_POLICY_MODE",
		"RESILVER_POLICY_UNHEARD=1":   "configuration.md",
		"RESILVER_PORT_7373_TCP=1":    "",
		"RESILVER_FAILPOINT=x":        "",
	} {
		_, err := FromEnvironment([]string{environ}, nil)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", environ, err)
		}
	}
}

// TestMistakeNamesItsVariable checks that the reported line of the generated file names the variable.
func TestMistakeNamesItsVariable(t *testing.T) {
	text, err := FromEnvironment([]string{"RESILVER_CLUSTER_NAME=orders", "RESILVER_CLUSTER_JOIN=db1:7373", "RESILVER_POLICY_BROKEN_FOR=soon\nnode: {}"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = Load(strings.NewReader(text), "generated")
	problems, is := err.(Problems) //nolint:errorlint // by its contract
	if !is || len(problems) != 1 || !strings.Contains(strings.Split(text, "\n")[problems[0].Line-1], "RESILVER_POLICY_BROKEN_FOR") {
		t.Errorf("%v\n%s", err, text)
	}
}

func TestClusterWideSemiSyncOverridesVariable(t *testing.T) {
	const key = "policy.semi_sync"
	unnamed := fromEnvironment(t)
	if unnamed.Policy.SemiSync != SemiSyncManual || unnamed.IsSet(key) {
		t.Errorf("without the key, the mode is %s", unnamed.Policy.SemiSync)
	}

	strict, _ := fromEnvironment(t, "RESILVER_POLICY_SEMI_SYNC=strict").WithShared(nil)
	if strict.Policy.SemiSync != SemiSyncStrict || !strict.IsSet(key) {
		t.Errorf("with the variable, the mode is %s", strict.Policy.SemiSync)
	}

	for _, c := range []*Config{unnamed, strict} {
		if shared, problems := c.WithShared(map[string]string{key: SemiSyncAuto}); shared.Policy.SemiSync != SemiSyncAuto || !shared.IsSet(key) {
			t.Errorf("with a cluster-wide value, the mode is %s: %v", shared.Policy.SemiSync, problems)
		}
	}
}
