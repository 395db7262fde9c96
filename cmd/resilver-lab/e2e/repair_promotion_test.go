//go:build proof

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestPromotedDuringRowRepair promotes a replica at each point of its repair. It must keep everything that it had and
// need no operator, and another replica must be able to replicate from it from before the fault. Each new primary
// serves the next repair.
func TestPromotedDuringRowRepair(t *testing.T) { onEngines(t, promotedInRepair) }

func promotedInRepair(t *testing.T, engine string) {
	set := maps.Clone(promptRepairSettings)
	set["verify.max_lag"] = "3s" // of others, which a comparison waits for
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, SidecarConfig: set})
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE TABLE lab.people (id INT PRIMARY KEY, mail VARCHAR(40) UNIQUE, name VARCHAR(40))",
		"INSERT INTO lab.people (id, name) VALUES (1, 'a'), (2, 'a'), (3, 'a'), (4, 'a'), (5, 'a'), (11, 'b'), (12, 'b'), (13, 'b'), (14, 'b'), (15, 'b')"))
	awaitCaughtUpWith(t, c.Node(2), c.Node(1))
	awaitCaughtUpWith(t, c.Node(3), c.Node(1))
	for i, point := range []string{pointComparing, "repair.restored"} {
		p := repairPromotion{point: point, row: i + 1, primary: c.Node(1 + i%3), n: c.Node(1 + (i+1)%3), other: c.Node(1 + (i+2)%3)}
		t.Logf("%s: %s becomes the primary in the place of %s", point, p.n.Name, p.primary.Name)
		if point == pointComparing {
			p.promoteDuringComparison(t)
		} else {
			p.promoteInRepair(t)
		}
		p.requireIntact(t)
	}
	now, err := c.Primary(t.Context())
	must(t, err)
	// What a replica alone had, it has as the primary, and nobody else: an operator decides
	// there, and where it has followed another one since.
	must(t, now.ExecSQL(t.Context(), "DELETE FROM lab.people WHERE id > 100", "UPDATE lab.people SET name = 'b again' WHERE id > 10"))
	for _, n := range c.Nodes { // which stop at what they do not have, and are repaired in turn
		if n != now {
			awaitCaughtUpWith(t, n, now)
		}
	}
	for _, n := range c.Nodes {
		if n != now {
			ended := endedRebuildCount(t, n)
			damageReplica(t, n, "DELETE FROM lab.people WHERE id = 1")
			must(t, now.ExecSQL(t.Context(), "UPDATE lab.people SET name = CONCAT(name, '+') WHERE id = 1"))
			awaitRepair(t, n, ended+1)
			removeExtraRowsOnceCompared(t, n)
			awaitRepairVerified(t, n)
		}
	}
	requireEqualData(t, c)
}

// pointComparing is the point at which a repair has ended and its tables are being compared.
const pointComparing = "comparing"

// repairPromotion promotes n. The other replica is stopped from before the fault until then.
type repairPromotion struct {
	point             string
	row               int
	primary, n, other *lab.Node
	rowsAtPromotion   []map[string]string
}

// promoteInRepair pauses the repair at the point.
func (p *repairPromotion) promoteInRepair(t *testing.T) {
	t.Helper()
	must(t, p.other.ExecSQL(t.Context(), "STOP REPLICA"))
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, p.n, p.point+"=wait:"+gate)
	p.diverge(t)
	awaitGateReached(t, gate)
	p.switchOver(t)
	p.attach(t)
	must(t, os.WriteFile(gate, nil, 0o644))
}

// promoteDuringComparison makes the comparison wait for the other replica.
func (p *repairPromotion) promoteDuringComparison(t *testing.T) {
	t.Helper()
	withReadLock(t, p.other, func() {
		must(t, p.primary.ExecSQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('to be applied')"))
		must(t, lab.WaitFor(t.Context(), time.Minute, p.other.Name+" to be behind", func(ctx context.Context) (bool, string) {
			self, err := p.other.OwnStatus(ctx)
			return err == nil && self.LagSeconds != nil && *self.LagSeconds > 4, describeNode(ctx, p.other)
		}))
		p.diverge(t)
		must(t, lab.WaitFor(t.Context(), time.Minute, p.n.Name+" to serve while its table is compared", func(ctx context.Context) (bool, string) {
			self, err := p.n.OwnStatus(ctx)
			return err == nil && self.Rebuild == nil && self.Reason == state.RowsUnverified, describeNode(ctx, p.n)
		}))
		p.switchOver(t)
	})
	p.attach(t)
}

// diverge makes n lose a row that the primary writes to, and gives it extra rows.
func (p *repairPromotion) diverge(t *testing.T) {
	t.Helper()
	damageReplica(t, p.n, fmt.Sprintf("DELETE FROM lab.people WHERE id = %d", p.row), fmt.Sprintf("UPDATE lab.people SET name = 'changed here' WHERE id = %d", 10+p.row),
		fmt.Sprintf("INSERT INTO lab.people VALUES (%d, 'mail %[1]d', 'only here')", 100+p.row))
	must(t, p.primary.ExecSQL(t.Context(), fmt.Sprintf("UPDATE lab.people SET name = '%s' WHERE id = %d", p.point, p.row)))
}

// switchOver performs a planned switchover. The replica must apply everything in strict mode, without help.
func (p *repairPromotion) switchOver(t *testing.T) {
	t.Helper()
	must(t, p.primary.ExecSQL(t.Context(), map[string]string{lab.MySQL: "SET GLOBAL super_read_only=ON", lab.MariaDB: "SET GLOBAL read_only=ON"}[p.n.Engine()]))
	must(t, p.n.ExecSQL(t.Context(), "START REPLICA SQL_THREAD"))
	awaitCaughtUpWith(t, p.n, p.primary)
	promoteLikeFailoverTool(t, p.n)
	p.rowsAtPromotion = p.rows(t, p.n)
}

func (p *repairPromotion) attach(t *testing.T) {
	t.Helper()
	must(t, p.primary.ReplicateFrom(t.Context(), p.n))
	must(t, p.other.ReplicateFrom(t.Context(), p.n))
}

func (p *repairPromotion) rows(t *testing.T, n *lab.Node) []map[string]string {
	t.Helper()
	all, err := n.QueryRows(t.Context(), "SELECT * FROM lab.people ORDER BY id")
	must(t, err)
	return all
}

// requireIntact checks that the new primary has kept its rows, has no repair marker, and is the source of the others.
func (p *repairPromotion) requireIntact(t *testing.T) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, p.n.Name+" to be a primary like any", func(ctx context.Context) (bool, string) {
		self, err := p.n.OwnStatus(ctx)
		return err == nil && self.Rebuild == nil && self.Role == state.RolePrimary && self.Health == state.HealthHealthy && self.Reason == "" && !hasRepairMarker(p.n), describeNode(ctx, p.n)
	}))
	all, err := endedRebuilds(t.Context(), p.n, p.n.Name)
	must(t, err)
	r := all[0]
	t.Logf("%s: %s for %s: %s; %s", p.n.Name, r.Outcome, r.Cause.Reason, r.Repaired, r.Error)
	if want := map[bool]model.Result{true: model.Healed, false: model.Cancelled}[p.point == pointComparing]; r.Outcome != want || r.Repaired == nil || r.Repaired.FallbackReason != "" {
		t.Errorf("outcome %s, want %s, and nothing copied", r.Outcome, want)
	}
	requireAccessSettings(t, p.n, primaryAccessSettings)
	if now := p.rows(t, p.n); !reflect.DeepEqual(now, p.rowsAtPromotion) {
		t.Errorf("%s has, as the primary\n%v\nand had\n%v", p.n.Name, now, p.rowsAtPromotion)
	}
	must(t, p.n.ExecSQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('"+newPrimaryNote+"')"))
	for _, n := range []*lab.Node{p.primary, p.other} {
		awaitCaughtUpWith(t, n, p.n)
		awaitHealthyStatus(t, n)
		name, err := n.QueryValue(t.Context(), fmt.Sprintf("SELECT name FROM lab.people WHERE id = %d", p.row))
		if must(t, err); name != p.point {
			t.Errorf("%s has %q of the transaction that had failed, want %q", n.Name, name, p.point)
		}
	}
}
