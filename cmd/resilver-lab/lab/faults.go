package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Fault is one way to break the replication of a node, for real. Its tables and
// accounts are its own, so that what Resume passes over harms no other fault.
type Fault struct {
	Name    string
	Summary string // one line
	Only    string // the one engine that knows it; empty: both do
	inject  step
}

// Faults are all faults, by the order in which list-faults shows them.
func Faults() []Fault {
	var faults []Fault
	for _, d := range slices.Concat(rowFaults, columnFaults, tableFaults, objectFaults, accountFaults) {
		faults = append(faults, d.fault())
	}
	return slices.Concat(faults, threadFaults, sourceFaults, logFaults, relayFaults, settingFaults)
}

// Kind groups the faults that make a replica's data differ, by what differs. Any other fault is its own kind.
func (f Fault) Kind() string {
	groups := map[string][]divergence{
		"rows-differ": rowFaults, "columns-differ": columnFaults, "tables-differ": tableFaults,
		"objects-differ": objectFaults, "accounts-differ": accountFaults,
	}
	for kind, group := range groups {
		if slices.ContainsFunc(group, func(d divergence) bool { return d.name == f.Name }) {
			return kind
		}
	}
	return f.Name
}

// injection is a fault being injected.
type injection struct {
	cluster *Cluster
	engine  *engine
	primary *Node
	replica *Node
	rowID   int64 // of the row of lab.faults that insertFaultRow made last
}

func (c *Cluster) newInjection(primary, n *Node) *injection {
	return &injection{cluster: c, engine: c.engine, primary: primary, replica: n}
}

// Break injects a fault into a replica and returns when the node shows it.
func (c *Cluster) Break(ctx context.Context, n *Node, fault string) error {
	_, err := c.inject(ctx, n, fault)
	return err
}

func (c *Cluster) inject(ctx context.Context, n *Node, fault string) (*injection, error) {
	if err := n.requireServer(); err != nil {
		return nil, err
	}
	f, err := FaultNamed(fault)
	if err != nil {
		return nil, err
	}
	if f.Only != "" && f.Only != c.Engine() {
		return nil, fmt.Errorf("cannot break %s: fault %s is not available on %s", n.Name, fault, c.engine.title)
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}
	if primary == n {
		return nil, fmt.Errorf("cannot break %s: it is the primary; choose a replica", n.Name)
	}

	i := c.newInjection(primary, n)
	if err := f.inject(ctx, i); err != nil {
		return nil, fmt.Errorf("break %s with fault %s: %w", n.Name, fault, err)
	}
	return i, nil
}

// FaultNamed is the fault of that name.
func FaultNamed(name string) (Fault, error) {
	var names []string
	for _, f := range Faults() {
		if f.Name == name {
			return f, nil
		}
		names = append(names, f.Name)
	}
	return Fault{}, fmt.Errorf("unknown fault %q: use one of %s", name, strings.Join(names, ", "))
}

// settleTimeout limits the wait for an action, such as a fault, to take effect.
const settleTimeout = time.Minute

// step is one part of a fault. Steps that take SQL text split it at "; " and run the statements in one session. They
// replace %d with the id of the fault's row in lab.faults, which also makes its table names unique.
type step func(context.Context, *injection) error

// sequence takes one after the other, until one fails.
func sequence(list ...step) step {
	return func(ctx context.Context, i *injection) error {
		for _, s := range list {
			if err := s(ctx, i); err != nil {
				return err
			}
		}
		return nil
	}
}

// expectFailure wants a step to fail.
func expectFailure(s step) step {
	return func(ctx context.Context, i *injection) error {
		if s(ctx, i) == nil {
			return errors.New("a statement that should fail succeeded on the primary")
		}
		return nil
	}
}

// expandStatements splits SQL text at "; ", and replaces %d with the id of the fault's row.
func (i *injection) expandStatements(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.ReplaceAll(text, "%d", fmt.Sprint(i.rowID)), "; ")
}

func onPrimary(text string) step {
	return func(ctx context.Context, i *injection) error { return i.primary.SQL(ctx, i.expandStatements(text)...) }
}

func onReplica(text string) step {
	return func(ctx context.Context, i *injection) error { return i.replica.SQL(ctx, i.expandStatements(text)...) }
}

// onReplicaUnlogged returns a step that runs statements directly on the replica, without writing them to its binary
// log.
func onReplicaUnlogged(text string) step {
	return func(ctx context.Context, i *injection) error {
		return i.replica.Alone(ctx, i.expandStatements(text)...)
	}
}

// inReplicaTransaction runs a step while a client of the replica has a transaction open, which
// has begun with some statements, and ends with others before it is rolled back.
func inReplicaTransaction(begin string, meanwhile step, end string) step {
	return func(ctx context.Context, i *injection) error {
		return i.replica.unloggedSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
			defer func() { err = errors.Join(err, execAll(ctx, conn, "ROLLBACK")) }()
			return i.runAroundStep(ctx, conn, "BEGIN; "+begin, meanwhile, end)
		})
	}
}

// runAroundStep runs the SQL text first on conn, then the step, and then the SQL text last on the same connection.
func (i *injection) runAroundStep(ctx context.Context, conn *sql.Conn, first string, meanwhile step, last string) error {
	if err := execAll(ctx, conn, i.expandStatements(first)...); err != nil {
		return err
	}
	if err := meanwhile(ctx, i); err != nil {
		return err
	}
	return execAll(ctx, conn, i.expandStatements(last)...)
}

// insertFaultRow inserts a row of lab.faults on the primary, and waits until the replica
// has it too.
func insertFaultRow(ctx context.Context, i *injection) error {
	err := i.primary.Session(ctx, func(ctx context.Context, conn *sql.Conn) error {
		result, err := conn.ExecContext(ctx, "INSERT INTO lab.faults (note) VALUES ('new')")
		if err != nil {
			return wrapSQLError("INSERT INTO lab.faults", err)
		}
		i.rowID, err = result.LastInsertId()
		return err
	})
	if err != nil {
		return err
	}
	return awaitReplicaCaughtUp(ctx, i)
}

// awaitReplicaCaughtUp waits until the replica has executed everything that the primary has executed so far.
func awaitReplicaCaughtUp(ctx context.Context, i *injection) error {
	gtids, err := i.primary.Executed(ctx)
	if err != nil {
		return err
	}
	return i.replica.WaitExecuted(ctx, gtids, settleTimeout)
}

// awaitApplierError waits until the node's applier has stopped by the engine's error, or
// by that of a worker that only stopped because another had failed. The number
// is there a moment before the thread has ended.
func awaitApplierError(mysql, mariadb string) step {
	return func(ctx context.Context, i *injection) error {
		errnos := append(strings.Fields(i.engine.workerStoppedErrno), i.engine.choose(mysql, mariadb))
		return sequence(awaitStatus("Last_SQL_Errno", errnos...), awaitStatus("Replica_SQL_Running", "No"))(ctx, i)
	}
}

// awaitReceiverError waits for the engine's error of the node's receiver, or one of several.
func awaitReceiverError(mysql, mariadb string) step {
	return func(ctx context.Context, i *injection) error {
		return awaitStatus("Last_IO_Errno", strings.Fields(i.engine.choose(mysql, mariadb))...)(ctx, i)
	}
}

// awaitStatus waits until a column of the node's replica status holds a value.
func awaitStatus(column string, values ...string) step {
	return func(ctx context.Context, i *injection) error {
		what := fmt.Sprintf("%s of %s to be %s", column, i.replica.Name, strings.Join(values, " or "))
		return WaitFor(ctx, settleTimeout, what, func(ctx context.Context) (bool, string) {
			status, err := i.replica.Replica(ctx)
			if err != nil {
				return false, err.Error()
			}
			return slices.Contains(values, status[column]), fmt.Sprintf("%q", status[column])
		})
	}
}
