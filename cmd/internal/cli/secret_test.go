package cli

import (
	"strings"
	"testing"

	"resilver/watchdog/admin"
)

// TestSecretCommands checks that `node remove` does not claim to revoke a data node's access, and that `secret end`
// returns only once nothing depends on the old secret.
func TestSecretCommands(t *testing.T) {
	with := func(db2 admin.NodeSecrets) admin.Secrets {
		db2.Name, db2.Reachable, db2.Active = "db2", true, "new"
		return admin.Secrets{Nodes: []admin.NodeSecrets{{Name: "db1", Reachable: true, Active: "new", Valid: []string{"new"}}, db2, {Name: "db3"}}}
	}
	behind, busy, done := with(admin.NodeSecrets{Valid: []string{"old", "new"}}), with(admin.NodeSecrets{Valid: []string{"new"}, Pending: []string{"the gossip key changes"}}), with(admin.NodeSecrets{Valid: []string{"new"}})
	for args, want := range map[string]string{
		"node remove db4": "NOT revoked yet: anyone who has the cluster secret can issue new certificates",
		"node remove arb": "its credential is revoked. To add it again, run `resilver secret arbiter arb`",
		"secret":          "db2   new   old new\ndb3   -     -        away",
		"secret end":      "done: keep only the new secret; you can remove its `new:` prefix\ndb3 missed the rotation",
	} {
		d := &fakeDaemon{statuses: []admin.Status{{Arbiters: []admin.ArbiterStatus{{Name: "arb"}}}}, secrets: []admin.Secrets{behind, busy, done}}
		out, errs, code := runCLI(t.Context(), append(strings.Fields(args), "--socket", serve(t, d))...)
		if code != 0 || !strings.Contains(out, want) || args == "secret end" && len(d.secrets) > 1 {
			t.Errorf("%s: exit code %d\n%s%s", args, code, out, errs)
		}
	}
	if checkRotationComplete(behind, "new") == nil || checkRotationComplete(busy, "new") == nil {
		t.Error("the end is done before it is")
	}
}
