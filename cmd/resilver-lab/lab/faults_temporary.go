package lab

import (
	"context"
	"fmt"
	"strings"
)

// This file removes the cause of a fault, such as a wrong setting. Unlike Resume, it leaves the damage to resilver.

// BreakTemporarily is like Break, and returns a function that removes the fault's cause. That function needs the
// servers to be running. It may be repeated after an error, and the primary may have changed meanwhile.
func (c *Cluster) BreakTemporarily(ctx context.Context, n *Node, fault string) (lift func(context.Context) error, err error) {
	before, err := n.Replica(ctx)
	if err != nil {
		return nil, err
	}
	i, err := c.inject(ctx, n, fault)
	if err != nil {
		return nil, err
	}
	if err := onPrimary(primaryCleanups[fault])(ctx, i); err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return i.removeCause(ctx, fault, before) }, nil
}

// primaryCleanups remove what would rule out any clone: a MyISAM table, or an incident in the current binary log.
var primaryCleanups = map[string]string{
	"events-lost":   "FLUSH BINARY LOGS; DROP TABLE lab.lost_%d",
	"other-outcome": "DROP TABLE lab.outcome_%d",
}

// removeCause removes the cause of a fault. before is the replica's status without the fault.
func (i *injection) removeCause(ctx context.Context, fault string, before map[string]string) error {
	setReplica := "SET GLOBAL " + i.engine.replicaVarPrefix

	switch fault {
	case "threads-stopped":
		return unlessPromoted("START REPLICA")(ctx, i)
	case "receiver-stopped", "receiver-killed":
		return unlessPromoted("START REPLICA IO_THREAD")(ctx, i)
	case "applier-stopped":
		return unlessPromoted("START REPLICA SQL_THREAD")(ctx, i)
	case "applier-killed": // MariaDB shows it as an operator's stop
		return unlessPromoted(i.engine.choose("", "START REPLICA SQL_THREAD"))(ctx, i)
	case "worker-killed", "lock-wait", "deadlock":
		return i.replica.SQL(ctx, "SET GLOBAL innodb_lock_wait_timeout=DEFAULT", setReplica+"transaction_retries=DEFAULT")
	case "wrong-password", "password-gave-up", "source-unreachable", "source-unknown", "source-untrusted",
		"account-dropped", "account-locked", "account-expired", "account-tls", "right-revoked":
		return i.restoreConnection(ctx, before)
	case "source-log-missing", "source-log-damaged":
		return i.restoreBinaryLogs(ctx)
	case "ahead-of-source": // on MySQL, that is a real transaction
		return unlessPromoted(i.engine.choose("", "STOP REPLICA; SET GLOBAL gtid_slave_pos=@@gtid_binlog_pos; START REPLICA"))(ctx, i)
	case "server-id-equal":
		return sequence(onReplica(fmt.Sprint("SET GLOBAL server_id=", i.replica.index)), unlessPromoted("START REPLICA"))(ctx, i)
	case "packet-too-small":
		return sequence(onReplica(setReplica+"max_allowed_packet=DEFAULT"), unlessPromoted("STOP REPLICA; START REPLICA"))(ctx, i)
	}

	if strings.HasPrefix(fault, "strict-") {
		return i.replica.SQL(ctx, "SET GLOBAL slave_ddl_exec_mode=DEFAULT")
	}
	return nil
}

// unlessPromoted runs statements on the node, unless it has been promoted.
func unlessPromoted(text string) step {
	return func(ctx context.Context, i *injection) error {
		status, err := i.replica.Replica(ctx)
		if err != nil || status == nil {
			return err
		}
		return onReplica(text)(ctx, i)
	}
}

// restoreConnection restores the replica's connection settings. It keeps a source that resilver has chosen since.
func (i *injection) restoreConnection(ctx context.Context, before map[string]string) error {
	now, err := i.replica.Replica(ctx)
	if err != nil || now == nil {
		return err
	}
	password, err := i.cluster.readPassword(replicationPasswordFile)
	if err != nil {
		return err
	}

	flag := map[string]string{"Yes": "1", "No": "0"}
	settings := []string{
		"USER='" + replicationUser + "'",
		"PASSWORD='" + password + "'",
		"PORT=" + before["Source_Port"],
		"SSL=" + flag[before["Source_SSL_Allowed"]],
		"SSL_VERIFY_SERVER_CERT=" + flag[before["Source_SSL_Verify_Server_Cert"]],
		"SSL_CA='" + before["Source_SSL_CA_File"] + "'",
	}
	if strings.HasSuffix(now["Source_Host"], ".invalid") {
		settings = append(settings, "HOST='"+before["Source_Host"]+"'")
	}

	change := i.engine.changeSource + i.cluster.retryOptions()
	for _, setting := range settings {
		change += ", " + i.engine.sourcePrefix + setting
	}
	return i.replica.SQL(ctx, "STOP REPLICA", change, "START REPLICA")
}
