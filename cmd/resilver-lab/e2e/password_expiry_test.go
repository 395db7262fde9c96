//go:build proof

package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
)

// The lab's replication account is an operator's, so a password policy applies to it. It does not apply to the
// sidecar's account.
func TestDoctorNamesAnExpiringAccount(t *testing.T) {
	t.Parallel()
	for _, engine := range []string{lab.MySQL, lab.MariaDB} {
		t.Run(engine, func(t *testing.T) {
			c := upOn(t, engine, nil)
			primary, replica := c.Node(1), c.Node(2)
			if found := expiryFindings(t, replica); len(found) > 0 {
				t.Errorf("without a password policy: %+v", found)
			}

			must(t, replica.ExecSQL(t.Context(), "SET GLOBAL default_password_lifetime = 90"))
			found := expiryFindings(t, replica)
			if len(found) != 1 || !strings.Contains(found[0].Text, "repl@% on db2") {
				t.Fatalf("with a password policy: %+v", found)
			}

			_, statement, _ := strings.Cut(found[0].Hint, ": ")
			must(t, primary.ExecSQL(t.Context(), strings.TrimSuffix(statement, ";")))
			requireEqualData(t, c)
			if found := expiryFindings(t, replica); len(found) > 0 {
				t.Errorf("after %s: %+v", statement, found)
			}
		})
	}
}

func expiryFindings(t *testing.T, n *lab.Node) []admin.Finding {
	t.Helper()
	stdout, _, _, err := n.RunResilverOutput(t.Context(), "doctor", "-o", "json")
	must(t, err)

	var output struct{ Findings []admin.Finding }
	must(t, json.Unmarshal([]byte(stdout), &output))
	return slices.DeleteFunc(output.Findings, func(f admin.Finding) bool { return f.ID != "password-expiry" })
}
