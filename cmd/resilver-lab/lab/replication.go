package lab

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// Attach makes the node replicate from source, whatever it did before.
func (n *Node) Attach(ctx context.Context, source *Node) error {
	e := n.cluster.engine
	password, err := n.cluster.readPassword(replicationPasswordFile)
	if err != nil {
		return err
	}
	status, err := n.Replica(ctx)
	if err != nil {
		return err
	}
	statements := []string{"STOP REPLICA"}
	if status == nil {
		statements = append(statements, e.beforeFirstSource...)
	}
	return n.SQL(ctx, append(statements,
		e.changeSource+fmt.Sprintf("%[1]sHOST='%[2]s', %[1]sPORT=%[3]d, %[1]sUSER='%[4]s', %[1]sPASSWORD='%[5]s', %[6]s",
			e.sourcePrefix, source.Address, source.Port, replicationUser, password, e.autoPosition+", "+n.cluster.retryOptions()),
		"START REPLICA")...)
}

// Primary is the node that accepts writes; an error where none or more than
// one does.
func (c *Cluster) Primary(ctx context.Context) (*Node, error) {
	var writable []*Node
	seen := make([]string, 0, len(c.Nodes))
	for _, n := range c.Nodes {
		readOnly, err := n.Value(ctx, "SELECT @@global.read_only")
		switch {
		case err != nil:
			seen = append(seen, err.Error())
		case readOnly == "0":
			writable = append(writable, n)
			seen = append(seen, n.Name+" is writable")
		}
	}
	if len(writable) != 1 {
		return nil, fmt.Errorf("find the primary: %d nodes are writable: %s", len(writable), strings.Join(seen, "; "))
	}
	return writable[0], nil
}

// toMySQLColumnName translates the column names of MariaDB's SHOW REPLICA STATUS into those of MySQL.
var toMySQLColumnName = strings.NewReplacer("Slave", "Replica", "Master", "Source")

// Replica is SHOW REPLICA STATUS, by column; nil on a node without a source.
// MariaDB's columns have the names that MySQL has for them.
func (n *Node) Replica(ctx context.Context) (map[string]string, error) {
	rows, err := n.Rows(ctx, "SHOW REPLICA STATUS")
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	status := make(map[string]string, len(rows[0]))
	for column, value := range rows[0] {
		status[toMySQLColumnName.Replace(column)] = value
	}
	return status, nil
}

// Replicating says whether both threads of the node run, and in words what
// was seen.
func (n *Node) Replicating(ctx context.Context) (bool, string) {
	status, err := n.Replica(ctx)
	switch {
	case err != nil:
		return false, err.Error()
	case status == nil:
		return false, n.Name + " has no source"
	}
	receiver, applier := status["Replica_IO_Running"], status["Replica_SQL_Running"]
	return receiver == "Yes" && applier == "Yes", fmt.Sprintf("I/O thread %s %s, SQL thread %s %s",
		receiver, status["Last_IO_Error"], applier, status["Last_SQL_Error"])
}

// WaitReplicating waits until both threads of the node run.
func (n *Node) WaitReplicating(ctx context.Context, within time.Duration) error {
	return WaitFor(ctx, within, n.Name+" to replicate", n.Replicating)
}

// Executed are the transactions that the node has: MySQL's gtid_executed, or
// MariaDB's position, the last transaction of each domain.
func (n *Node) Executed(ctx context.Context) (string, error) {
	return n.Value(ctx, n.cluster.engine.executedGTIDsQuery)
}

// WaitExecuted waits until the node has executed a set of transactions.
func (n *Node) WaitExecuted(ctx context.Context, gtids string, within time.Duration) error {
	return WaitFor(ctx, within, n.Name+" to execute "+gtids, func(ctx context.Context) (bool, string) { return n.hasExecuted(ctx, gtids) })
}

// hasExecuted says whether it has, and in words what was seen.
func (n *Node) hasExecuted(ctx context.Context, gtids string) (bool, string) {
	have, err := n.Executed(ctx)
	if err != nil {
		return false, err.Error()
	}
	missing, err := n.cluster.engine.missingGTIDs(ctx, n, gtids, have)
	if err != nil {
		return false, err.Error()
	}
	_, threads := n.Replicating(ctx)
	return missing == "", "missing " + missing + ", " + threads
}

// WaitReceived waits until a node has received a set of transactions, applied
// or not. A node whose receiver is stopped for good receives nothing and has
// nothing to lose.
func (n *Node) WaitReceived(ctx context.Context, gtids string) error {
	return WaitFor(ctx, settleTimeout, n.Name+" to receive "+gtids, func(ctx context.Context) (bool, string) {
		status, err := n.Replica(ctx)
		if err != nil {
			return false, err.Error()
		}
		if status == nil || status["Replica_IO_Running"] == "No" {
			return true, ""
		}
		missing, err := n.cluster.engine.missingGTIDs(ctx, n, gtids, n.cluster.engine.receivedGTIDs(status))
		if err != nil {
			return false, err.Error()
		}
		return missing == "", "missing " + missing
	})
}

// PurgeLogs purges all binary logs of a node but the last one, once nobody reads them.
func (n *Node) PurgeLogs(ctx context.Context, within time.Duration) error {
	return WaitFor(ctx, within, n.Name+" to purge all but its last binary log", func(ctx context.Context) (bool, string) {
		logs, err := n.Rows(ctx, "SHOW BINARY LOGS")
		if err == nil && len(logs) > 1 {
			err = n.SQL(ctx, "PURGE BINARY LOGS TO '"+logs[len(logs)-1]["Log_name"]+"'")
		}
		return err == nil && len(logs) == 1, fmt.Sprint(len(logs), " logs ", err)
	})
}
