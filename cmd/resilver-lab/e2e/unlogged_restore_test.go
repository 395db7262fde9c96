//go:build proof

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestUnloggedRestoreOnThePrimary restores a dump made with mysqldump's defaults, which bypasses the binary log and
// marks its GTIDs as purged. All replicas break in the same way at the next write. `plan` names the cause and nothing
// is cloned automatically, because the dump may have replaced other data. The advised command heals each replica.
func TestUnloggedRestoreOnThePrimary(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MySQL, map[string]string{"policy.cooldown": "1s"})
	must(t, c.Node(1).ExecSQL(t.Context(), // as in the dump, in its order
		"SET @@SESSION.SQL_LOG_BIN=0", "SET @@GLOBAL.GTID_PURGED='+530aeefd-fe20-11f1-9680-02fc00000001:1-7'",
		"CREATE DATABASE shop", "CREATE TABLE shop.item (id INT PRIMARY KEY)", "INSERT INTO shop.item VALUES (1), (2), (3)"))
	must(t, c.Node(1).ExecSQL(t.Context(), "INSERT INTO shop.item VALUES (4)"))
	must(t, lab.WaitFor(t.Context(), time.Minute, "the cause to be named", func(ctx context.Context) (bool, string) {
		plan, err := c.Node(3).Plan(ctx)
		if err != nil {
			return false, err.Error()
		}
		return strings.Contains(strings.Join(plan.Warnings, " "), "from a dump restored with SET GTID_PURGED"), fmt.Sprint(plan.Warnings)
	}))
	for _, n := range []*lab.Node{c.Node(2), c.Node(3)} {
		if ended := endedRebuildCount(t, n); ended > 0 {
			t.Errorf("%s was rebuilt by itself", n.Name)
		}
		if code, said := runResilver(t, n, "rebuild", "--override", "not-systemic", "--follow"); code != 0 {
			t.Fatalf("%s: %d, %s", n.Name, code, said)
		}
		awaitHealed(t, n, 1)
	}
	requireEqualData(t, c)
}
