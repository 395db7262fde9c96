//go:build proof

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestFailoverDespiteSharedSchemaDifference lets the primary die while both replicas lack one of its routines. The
// failover goes ahead and says so, and the other replica returns to service.
func TestFailoverDespiteSharedSchemaDifference(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		incident{
			fastLab:  true,
			loopback: true,
			semiSync: true,
			clients:  2,
			policy:   map[string]string{"verify.census": "1s"},
			before:   createUnloggedProcedure,
			event:    primaryDies,
			want:     outcome{newPrimary: true, downtime: failoverDowntime},
			after:    requireSchemaWarning,
		}.run(t, engine)
	})
}

// createUnloggedProcedure creates a table that replicates, and a procedure that does not. The replicas must report only
// the procedure.
func createUnloggedProcedure(r *incidentRun) {
	must(r.t, r.db1.ExecSQL(r.ctx, "CREATE TABLE lab.derived AS SELECT 1e0 AS price",
		"SET SESSION sql_log_bin=0", "CREATE PROCEDURE lab.unlogged() SELECT 1", "SET SESSION sql_log_bin=1"))
	for _, n := range []*lab.Node{r.db2, r.db3} {
		awaitReportedReason(r.t, n, n, state.ObjectsMissing, "db1: procedure lab.unlogged is missing")
	}
}

func requireSchemaWarning(r *incidentRun) {
	for _, command := range []string{"status", "events"} {
		must(r.t, lab.WaitFor(r.ctx, time.Minute, command+" to name the schema difference", func(context.Context) (bool, string) {
			_, out := runResilver(r.t, r.db2, command)
			return strings.Contains(out, "all replicas show the same difference"), out
		}))
	}
	for _, n := range []*lab.Node{r.db2, r.db3} {
		must(r.t, lab.WaitFor(r.ctx, 2*time.Minute, n.Name+" to repeat the schema check", func(ctx context.Context) (bool, string) {
			self, err := n.OwnStatus(ctx)
			return err == nil && self.Reason != state.ObjectsMissing, describeNode(ctx, n)
		}))
	}
}
