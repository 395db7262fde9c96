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

// Fault is one way to break replication on a real replica. Each fault creates its own tables and accounts, so the
// transactions that RepairReplica skips do not affect other faults.
type Fault struct {
	Name       string
	Summary    string // one line
	OnlyEngine string // the only engine on which the fault works; empty if it works on both
	inject     step
}

// Faults returns all faults, in the order in which `resilver-lab list-faults` shows them.
func Faults() []Fault {
	var faults []Fault
	for _, d := range slices.Concat(rowFaults, columnFaults, tableFaults, objectFaults, accountFaults) {
		faults = append(faults, d.fault())
	}
	return slices.Concat(faults, threadFaults, sourceFaults, logFaults, relayFaults, settingFaults)
}

// Kind returns the group of a fault that makes a replica's data differ, such as "rows-differ". For any other fault it
// returns the fault's name.
func (f Fault) Kind() string {
	groups := map[string][]divergence{
		"rows-differ":     rowFaults,
		"columns-differ":  columnFaults,
		"tables-differ":   tableFaults,
		"objects-differ":  objectFaults,
		"accounts-differ": accountFaults,
	}
	for kind, group := range groups {
		if slices.ContainsFunc(group, func(d divergence) bool { return d.name == f.Name }) {
			return kind
		}
	}
	return f.Name
}

// injection is the state that the steps of one fault share.
type injection struct {
	cluster *Cluster
	engine  *engine
	primary *Node
	replica *Node // the node that is being broken
	rowID   int64 // the id of the row that insertFaultRow last inserted into lab.faults
}

func (c *Cluster) newInjection(primary, n *Node) *injection {
	return &injection{cluster: c, engine: c.engine, primary: primary, replica: n}
}

// InjectFault injects the named fault into a replica, and waits until the fault has taken effect.
func (c *Cluster) InjectFault(ctx context.Context, n *Node, fault string) error {
	_, err := c.inject(ctx, n, fault)
	return err
}

// inject breaks the replica n with the named fault, and returns the state that is needed to undo it.
func (c *Cluster) inject(ctx context.Context, n *Node, faultName string) (*injection, error) {
	if err := n.requireServer(); err != nil {
		return nil, err
	}
	fault, err := FaultNamed(faultName)
	if err != nil {
		return nil, err
	}
	if fault.OnlyEngine != "" && fault.OnlyEngine != c.Engine() {
		return nil, fmt.Errorf("cannot break %s: fault %s is not available on %s", n.Name, faultName, c.engine.title)
	}

	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}
	if primary == n {
		return nil, fmt.Errorf("cannot break %s: it is the primary; choose a replica", n.Name)
	}

	inj := c.newInjection(primary, n)
	if err := fault.inject(ctx, inj); err != nil {
		return nil, fmt.Errorf("break %s with fault %s: %w", n.Name, faultName, err)
	}
	return inj, nil
}

// FaultNamed returns the fault with that name, or an error that lists the valid names.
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

// sequence returns a step that runs the steps in order, and stops at the first error.
func sequence(steps ...step) step {
	return func(ctx context.Context, inj *injection) error {
		for _, run := range steps {
			if err := run(ctx, inj); err != nil {
				return err
			}
		}
		return nil
	}
}

// expectFailure returns a step that succeeds only if inner fails.
func expectFailure(inner step) step {
	return func(ctx context.Context, inj *injection) error {
		if inner(ctx, inj) == nil {
			return errors.New("a statement that should fail succeeded on the primary")
		}
		return nil
	}
}

// expandStatements splits SQL text at "; ", and replaces %d with the id of the fault's row.
func (inj *injection) expandStatements(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.ReplaceAll(text, "%d", fmt.Sprint(inj.rowID)), "; ")
}

// onPrimary returns a step that runs SQL text on the primary.
func onPrimary(text string) step {
	return func(ctx context.Context, inj *injection) error {
		return inj.primary.ExecSQL(ctx, inj.expandStatements(text)...)
	}
}

// onReplica returns a step that runs SQL text on the replica.
func onReplica(text string) step {
	return func(ctx context.Context, inj *injection) error {
		return inj.replica.ExecSQL(ctx, inj.expandStatements(text)...)
	}
}

// onReplicaUnlogged returns a step that runs statements directly on the replica, without writing them to its binary
// log.
func onReplicaUnlogged(text string) step {
	return func(ctx context.Context, inj *injection) error {
		return inj.replica.ExecUnlogged(ctx, inj.expandStatements(text)...)
	}
}

// inReplicaTransaction returns a step that opens a client transaction on the replica and runs firstSQL in it. While the
// transaction is open it runs the step meanwhile. It then runs lastSQL in the transaction, and rolls it back.
func inReplicaTransaction(firstSQL string, meanwhile step, lastSQL string) step {
	return func(ctx context.Context, inj *injection) error {
		return inj.replica.unloggedSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
			defer func() { err = errors.Join(err, execAll(ctx, conn, "ROLLBACK")) }()
			return inj.runAroundStep(ctx, conn, "BEGIN; "+firstSQL, meanwhile, lastSQL)
		})
	}
}

// runAroundStep runs the SQL text first on conn, then the step, and then the SQL text last on the same connection.
func (inj *injection) runAroundStep(ctx context.Context, conn *sql.Conn, first string, meanwhile step, last string) error {
	if err := execAll(ctx, conn, inj.expandStatements(first)...); err != nil {
		return err
	}
	if err := meanwhile(ctx, inj); err != nil {
		return err
	}
	return execAll(ctx, conn, inj.expandStatements(last)...)
}

// insertFaultRow inserts a row into lab.faults on the primary, and waits until the replica has it. Later steps replace
// %d in their SQL with its id.
func insertFaultRow(ctx context.Context, inj *injection) error {
	err := inj.primary.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		result, err := conn.ExecContext(ctx, "INSERT INTO lab.faults (note) VALUES ('new')")
		if err != nil {
			return wrapSQLError("INSERT INTO lab.faults", err)
		}
		inj.rowID, err = result.LastInsertId()
		return err
	})
	if err != nil {
		return err
	}
	return awaitReplicaCaughtUp(ctx, inj)
}

// awaitReplicaCaughtUp waits until the replica has executed everything that the primary has executed so far.
func awaitReplicaCaughtUp(ctx context.Context, inj *injection) error {
	gtids, err := inj.primary.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	return inj.replica.WaitExecuted(ctx, gtids, settleTimeout)
}

// awaitApplierError returns a step that waits until the applier has stopped with the engine's error. It also accepts
// the error of a worker that stopped because another one failed. The error number appears shortly before the thread
// exits, so the step waits for both.
func awaitApplierError(mysqlErrno, mariadbErrno string) step {
	return func(ctx context.Context, inj *injection) error {
		errnos := append(strings.Fields(inj.engine.workerStoppedErrno), inj.engine.choose(mysqlErrno, mariadbErrno))
		return sequence(awaitStatus("Last_SQL_Errno", errnos...), awaitStatus("Replica_SQL_Running", "No"))(ctx, inj)
	}
}

// awaitReceiverError returns a step that waits until the receiver reports the engine's error. Each argument may list
// several acceptable error numbers, separated by spaces.
func awaitReceiverError(mysqlErrnos, mariadbErrnos string) step {
	return func(ctx context.Context, inj *injection) error {
		errnos := strings.Fields(inj.engine.choose(mysqlErrnos, mariadbErrnos))
		return awaitStatus("Last_IO_Errno", errnos...)(ctx, inj)
	}
}

// awaitStatus returns a step that waits until a column of the replica's SHOW REPLICA STATUS has one of the values.
func awaitStatus(column string, values ...string) step {
	return func(ctx context.Context, inj *injection) error {
		what := fmt.Sprintf("%s of %s to be %s", column, inj.replica.Name, strings.Join(values, " or "))
		return WaitFor(ctx, settleTimeout, what, func(ctx context.Context) (bool, string) {
			status, err := inj.replica.ReplicaStatus(ctx)
			if err != nil {
				return false, err.Error()
			}
			return slices.Contains(values, status[column]), fmt.Sprintf("%q", status[column])
		})
	}
}
