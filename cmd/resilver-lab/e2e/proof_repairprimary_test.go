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

// TestPromotedInRepair: at each point of its repair a replica is made the primary. It lacks
// nothing that it had, nobody has to decide anything, and another replica follows its binary
// logs from before the fault. Each is then the primary of the next one's repair.
func TestPromotedInRepair(t *testing.T) { onEngines(t, promotedInRepair) }

func promotedInRepair(t *testing.T, engine string) {
	set := maps.Clone(repairing)
	set["verify.max_lag"] = "3s" // of others, which a comparison waits for
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, Set: set})
	must(t, c.Node(1).SQL(t.Context(), "CREATE TABLE lab.people (id INT PRIMARY KEY, mail VARCHAR(40) UNIQUE, name VARCHAR(40))",
		"INSERT INTO lab.people (id, name) VALUES (1, 'a'), (2, 'a'), (3, 'a'), (4, 'a'), (5, 'a'), (11, 'b'), (12, 'b'), (13, 'b'), (14, 'b'), (15, 'b')"))
	follows(t, c.Node(2), c.Node(1))
	follows(t, c.Node(3), c.Node(1))
	for i, point := range []string{comparing, "repair.restored"} {
		p := promotion{point: point, row: i + 1, primary: c.Node(1 + i%3), n: c.Node(1 + (i+1)%3), other: c.Node(1 + (i+2)%3)}
		t.Logf("%s: %s becomes the primary in the place of %s", point, p.n.Name, p.primary.Name)
		if point == comparing {
			p.whileCompared(t)
		} else {
			p.inRepair(t)
		}
		p.isWhole(t)
	}
	now, err := c.Primary(t.Context())
	must(t, err)
	// What a replica alone had, it has as the primary, and nobody else: an operator decides
	// there, and where it has followed another one since.
	must(t, now.SQL(t.Context(), "DELETE FROM lab.people WHERE id > 100", "UPDATE lab.people SET name = 'b again' WHERE id > 10"))
	for _, n := range c.Nodes { // which stop at what they do not have, and are repaired in turn
		if n != now {
			follows(t, n, now)
		}
	}
	for _, n := range c.Nodes {
		if n != now {
			ended := rebuilds(t, n)
			damaged(t, n, "DELETE FROM lab.people WHERE id = 1")
			must(t, now.SQL(t.Context(), "UPDATE lab.people SET name = CONCAT(name, '+') WHERE id = 1"))
			repaired(t, n, ended+1)
			withoutSurplus(t, n)
			proven(t, n)
		}
	}
	equal(t, c)
}

// comparing is when a repair has ended, and its tables are being compared.
const comparing = "comparing"

// promotion has n take the primary's place, and the other replica stand from before the
// fault until then.
type promotion struct {
	point             string
	row               int
	primary, n, other *lab.Node
	had               []map[string]string // by n, when it became the primary
}

// inRepair has the repair wait at the point.
func (p *promotion) inRepair(t *testing.T) {
	t.Helper()
	must(t, p.other.SQL(t.Context(), "STOP REPLICA"))
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, p.n, p.point+"=wait:"+gate)
	p.diverge(t)
	reached(t, gate)
	p.takeOver(t)
	p.attach(t)
	must(t, os.WriteFile(gate, nil, 0o644))
}

// whileCompared has the comparison wait for the other replica.
func (p *promotion) whileCompared(t *testing.T) {
	t.Helper()
	readLocked(t, p.other, func() {
		must(t, p.primary.SQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('to be applied')"))
		must(t, lab.WaitFor(t.Context(), time.Minute, p.other.Name+" to be behind", func(ctx context.Context) (bool, string) {
			self, err := p.other.Self(ctx)
			return err == nil && self.LagSeconds != nil && *self.LagSeconds > 4, present(ctx, p.other)
		}))
		p.diverge(t)
		must(t, lab.WaitFor(t.Context(), time.Minute, p.n.Name+" to serve while its table is compared", func(ctx context.Context) (bool, string) {
			self, err := p.n.Self(ctx)
			return err == nil && self.Rebuild == nil && self.Reason == state.RowsUnverified, present(ctx, p.n)
		}))
		p.takeOver(t)
	})
	p.attach(t)
}

// diverge has n lose a row that the primary writes to, and have others of its own.
func (p *promotion) diverge(t *testing.T) {
	t.Helper()
	damaged(t, p.n, fmt.Sprintf("DELETE FROM lab.people WHERE id = %d", p.row), fmt.Sprintf("UPDATE lab.people SET name = 'changed here' WHERE id = %d", 10+p.row),
		fmt.Sprintf("INSERT INTO lab.people VALUES (%d, 'mail %[1]d', 'only here')", 100+p.row))
	must(t, p.primary.SQL(t.Context(), fmt.Sprintf("UPDATE lab.people SET name = '%s' WHERE id = %d", p.point, p.row)))
}

// takeOver is a planned switch: the replica applies all that there is, strictly, and by
// itself.
func (p *promotion) takeOver(t *testing.T) {
	t.Helper()
	must(t, p.primary.SQL(t.Context(), map[string]string{lab.MySQL: "SET GLOBAL super_read_only=ON", lab.MariaDB: "SET GLOBAL read_only=ON"}[p.n.Engine()]))
	must(t, p.n.SQL(t.Context(), "START REPLICA SQL_THREAD"))
	follows(t, p.n, p.primary)
	takeOver(t, p.n)
	p.had = p.rows(t, p.n)
}

func (p *promotion) attach(t *testing.T) {
	t.Helper()
	must(t, p.primary.Attach(t.Context(), p.n))
	must(t, p.other.Attach(t.Context(), p.n))
}

func (p *promotion) rows(t *testing.T, n *lab.Node) []map[string]string {
	t.Helper()
	all, err := n.Rows(t.Context(), "SELECT * FROM lab.people ORDER BY id")
	must(t, err)
	return all
}

// isWhole: the new primary has what it had, in no doubt, and the others follow it.
func (p *promotion) isWhole(t *testing.T) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, p.n.Name+" to be a primary like any", func(ctx context.Context) (bool, string) {
		self, err := p.n.Self(ctx)
		return err == nil && self.Rebuild == nil && self.Role == state.RolePrimary && self.Health == state.HealthHealthy && self.Reason == "" && !inDoubt(p.n), present(ctx, p.n)
	}))
	all, err := records(t.Context(), p.n, p.n.Name)
	must(t, err)
	r := all[0]
	t.Logf("%s: %s for %s: %s; %s", p.n.Name, r.Outcome, r.Cause.Reason, r.Repaired, r.Error)
	if want := map[bool]model.Result{true: model.Healed, false: model.Cancelled}[p.point == comparing]; r.Outcome != want || r.Repaired == nil || r.Repaired.FallbackReason != "" {
		t.Errorf("outcome %s, want %s, and nothing copied", r.Outcome, want)
	}
	doors(t, p.n, primaryDoors)
	if now := p.rows(t, p.n); !reflect.DeepEqual(now, p.had) {
		t.Errorf("%s has, as the primary\n%v\nand had\n%v", p.n.Name, now, p.had)
	}
	must(t, p.n.SQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('"+writtenByNew+"')"))
	for _, n := range []*lab.Node{p.primary, p.other} {
		follows(t, n, p.n)
		wellAgain(t, n)
		name, err := n.Value(t.Context(), fmt.Sprintf("SELECT name FROM lab.people WHERE id = %d", p.row))
		if must(t, err); name != p.point {
			t.Errorf("%s has %q of the transaction that had failed, want %q", n.Name, name, p.point)
		}
	}
}
