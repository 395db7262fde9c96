package lab

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// ReplicateFrom makes the node replicate from source with the lab's account, replacing any previous source.
func (n *Node) ReplicateFrom(ctx context.Context, source *Node) error {
	password, err := n.cluster.readPassword(replicationPasswordFile)
	if err != nil {
		return err
	}
	status, err := n.ReplicaStatus(ctx)
	if err != nil {
		return err
	}

	engine := n.cluster.engine
	options := fmt.Sprintf("%[1]sHOST='%[2]s', %[1]sPORT=%[3]d, %[1]sUSER='%[4]s', %[1]sPASSWORD='%[5]s', %[6]s",
		engine.sourcePrefix, source.Address, source.Port, replicationUser, password,
		engine.autoPosition+", "+n.cluster.retryOptions())

	statements := []string{"STOP REPLICA"}
	if status == nil {
		statements = append(statements, engine.beforeFirstSource...)
	}
	statements = append(statements, engine.changeSource+options, "START REPLICA")
	return n.ExecSQL(ctx, statements...)
}

// Primary returns the writable node. It returns an error unless exactly one reachable node is writable.
func (c *Cluster) Primary(ctx context.Context) (*Node, error) {
	var writable []*Node
	details := make([]string, 0, len(c.Nodes))
	for _, n := range c.Nodes {
		readOnly, err := n.QueryValue(ctx, "SELECT @@global.read_only")
		switch {
		case err != nil:
			details = append(details, err.Error())
		case readOnly == "0":
			writable = append(writable, n)
			details = append(details, n.Name+" is writable")
		}
	}

	if len(writable) != 1 {
		return nil, fmt.Errorf("find the primary: %d nodes are writable: %s", len(writable), strings.Join(details, "; "))
	}
	return writable[0], nil
}

// toMySQLColumnName translates the column names of MariaDB's SHOW REPLICA STATUS into those of MySQL.
var toMySQLColumnName = strings.NewReplacer("Slave", "Replica", "Master", "Source")

// ReplicaStatus returns SHOW REPLICA STATUS by column name, or nil if the node has no source. It uses MySQL's column names on
// MariaDB too.
func (n *Node) ReplicaStatus(ctx context.Context) (map[string]string, error) {
	rows, err := n.QueryRows(ctx, "SHOW REPLICA STATUS")
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	status := make(map[string]string, len(rows[0]))
	for column, value := range rows[0] {
		status[toMySQLColumnName.Replace(column)] = value
	}
	return status, nil
}

// IsReplicating reports whether both replication threads are running, and describes their state for an error message.
func (n *Node) IsReplicating(ctx context.Context) (bool, string) {
	status, err := n.ReplicaStatus(ctx)
	switch {
	case err != nil:
		return false, err.Error()
	case status == nil:
		return false, n.Name + " has no source"
	}

	receiver := status["Replica_IO_Running"]
	applier := status["Replica_SQL_Running"]
	description := fmt.Sprintf("I/O thread %s %s, SQL thread %s %s",
		receiver, status["Last_IO_Error"], applier, status["Last_SQL_Error"])
	return receiver == "Yes" && applier == "Yes", description
}

// WaitReplicating waits until both of the node's replication threads are running.
func (n *Node) WaitReplicating(ctx context.Context, within time.Duration) error {
	return WaitFor(ctx, within, n.Name+" to replicate", n.IsReplicating)
}

// ExecutedGTIDs returns the transactions that the node has executed. On MySQL that is gtid_executed. On MariaDB it is
// gtid_current_pos, the last transaction of each domain.
func (n *Node) ExecutedGTIDs(ctx context.Context) (string, error) {
	return n.QueryValue(ctx, n.cluster.engine.executedGTIDsQuery)
}

// WaitExecuted waits until the node has executed a set of transactions.
func (n *Node) WaitExecuted(ctx context.Context, gtids string, within time.Duration) error {
	return WaitFor(ctx, within, n.Name+" to execute "+gtids, func(ctx context.Context) (bool, string) {
		return n.hasExecuted(ctx, gtids)
	})
}

// hasExecuted reports whether the node has executed a set of transactions. It also describes what is missing and the
// state of the replication threads.
func (n *Node) hasExecuted(ctx context.Context, gtids string) (bool, string) {
	have, err := n.ExecutedGTIDs(ctx)
	if err != nil {
		return false, err.Error()
	}
	missing, err := n.cluster.engine.missingGTIDs(ctx, n, gtids, have)
	if err != nil {
		return false, err.Error()
	}
	_, threads := n.IsReplicating(ctx)
	return missing == "", "missing " + missing + ", " + threads
}

// WaitReceived waits until the node has received a set of transactions, whether or not it has applied them. It returns
// at once if the node has no source or its receiver is stopped, because such a node will receive nothing.
func (n *Node) WaitReceived(ctx context.Context, gtids string) error {
	return WaitFor(ctx, settleTimeout, n.Name+" to receive "+gtids, func(ctx context.Context) (bool, string) {
		status, err := n.ReplicaStatus(ctx)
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

// PurgeLogs purges all of the node's binary logs except the current one. It retries while a replica is still reading
// them.
func (n *Node) PurgeLogs(ctx context.Context, within time.Duration) error {
	return WaitFor(ctx, within, n.Name+" to purge all but its last binary log", func(ctx context.Context) (bool, string) {
		logs, err := n.QueryRows(ctx, "SHOW BINARY LOGS")
		if err == nil && len(logs) > 1 {
			err = n.ExecSQL(ctx, "PURGE BINARY LOGS TO '"+logs[len(logs)-1]["Log_name"]+"'")
		}
		return err == nil && len(logs) == 1, fmt.Sprint(len(logs), " logs ", err)
	})
}
