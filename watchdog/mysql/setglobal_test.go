package mysql

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// TestRestoreSettingsRestoresOnlyReplicationSettings checks that a server that has lost its runtime settings gets those
// for replication back, and that the others are reported as lost.
func TestRestoreSettingsRestoresOnlyReplicationSettings(t *testing.T) {
	testtier.Integration(t)
	for name, c := range map[string]struct {
		node func(t *testing.T) *node
		set  Setting
	}{
		"mysql":   {func(*testing.T) *node { return lab.replica }, Setting{"replica_max_allowed_packet", "2097152"}},
		"mariadb": {func(t *testing.T) *node { return mariaPair(t).replica }, Setting{"rpl_semi_sync_slave_enabled", "ON"}},
	} {
		n, ctx := c.node(t), t.Context()
		n.mustExec(t, "STOP REPLICA", "SET GLOBAL "+c.set.Name+" = "+c.set.Value, "SET GLOBAL long_query_time = 7", "SET GLOBAL slave_exec_mode = IDEMPOTENT", "SET GLOBAL max_connections = @@GLOBAL.max_connections")
		set, err := n.server.RuntimeSettings(ctx)
		if err != nil || !slices.Contains(set, c.set) || slices.ContainsFunc(set, func(s Setting) bool { return s.Name == "read_only" }) {
			t.Fatalf("%s: %v, %v", name, set, err)
		}
		n.mustExec(t, "SET GLOBAL "+c.set.Name+" = DEFAULT", "SET GLOBAL long_query_time = DEFAULT", "SET GLOBAL slave_exec_mode = STRICT") // as after a restart
		lost, err := n.server.RestoreSettings(ctx, append(set, Setting{"rpl_semi_sync_of_no_plugin", "ON"}))
		all := len(lost)
		lost = slices.DeleteFunc(lost, func(name string) bool { return strings.HasSuffix(name, "_exec_mode") })
		if all == len(lost) {
			t.Errorf("%s: errors are let pass again", name)
		}
		if err != nil || !slices.Equal(slices.Sorted(slices.Values(lost)), []string{"long_query_time", "rpl_semi_sync_of_no_plugin"}) {
			t.Errorf("%s: lost %v, %v", name, lost, err)
		}
		if got := n.queryValue(t, "SELECT VARIABLE_VALUE FROM "+map[string]string{"mysql": "performance_schema.global_variables", "mariadb": "information_schema.GLOBAL_VARIABLES"}[name]+
			" WHERE VARIABLE_NAME = '"+c.set.Name+"'"); got != c.set.Value {
			t.Errorf("%s: %s is %s", name, c.set.Name, got)
		}
		n.mustExec(t, "SET GLOBAL "+c.set.Name+" = DEFAULT", "START REPLICA")
	}
}
