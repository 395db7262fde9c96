package lab

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// This file removes the cause of a fault, such as a wrong setting. Unlike RepairReplica, it leaves the damage to resilver.

// InjectTemporaryFault is like InjectFault, and returns a function that removes the fault's cause. That function needs the
// servers to be running. It may be repeated after an error, and the primary may have changed meanwhile.
func (c *Cluster) InjectTemporaryFault(ctx context.Context, n *Node, fault string) (removeCause func(context.Context) error, err error) {
	healthyStatus, err := n.ReplicaStatus(ctx)
	if err != nil {
		return nil, err
	}

	inj, err := c.inject(ctx, n, fault)
	if err != nil {
		return nil, err
	}
	if err := onPrimary(primaryCleanups[fault])(ctx, inj); err != nil {
		return nil, err
	}

	return func(ctx context.Context) error {
		err := inj.removeCause(ctx, fault, healthyStatus)
		if inj.engine.name == MariaDB && hasErrno(err, errnoMasterInfo) {
			// A crash has damaged the replication metadata. After a STOP REPLICA, resilver leaves that to the operator.
			// err is still returned, because the cause may not have been removed yet.
			return errors.Join(err, onReplica(resetMetadataByTheManual)(ctx, inj))
		}
		return err
	}, nil
}

const (
	errnoMasterInfo = 1201
	// resetMetadataByTheManual is from "Replication metadata after a crash" in docs/errors.md.
	resetMetadataByTheManual = "RESET SLAVE; CHANGE MASTER TO MASTER_USE_GTID=slave_pos; START SLAVE"
)

// primaryCleanups has, by fault name, the SQL that removes from the primary what would prevent any clone: a MyISAM
// table, or an incident event in the current binary log.
var primaryCleanups = map[string]string{
	"events-lost":   "FLUSH BINARY LOGS; DROP TABLE lab.lost_%d",
	"other-outcome": "DROP TABLE lab.outcome_%d",
}

// removeCause removes the cause of a fault. before is the replica's SHOW REPLICA STATUS from before the fault.
func (inj *injection) removeCause(ctx context.Context, fault string, before map[string]string) error {
	setReplicaVar := "SET GLOBAL " + inj.engine.replicaVarPrefix

	switch fault {
	case "threads-stopped":
		return unlessPromoted("START REPLICA")(ctx, inj)
	case "receiver-stopped", "receiver-killed":
		return unlessPromoted("START REPLICA IO_THREAD")(ctx, inj)
	case "applier-stopped":
		return unlessPromoted("START REPLICA SQL_THREAD")(ctx, inj)
	case "applier-killed": // on MariaDB, a killed applier looks as if an operator had stopped it
		return unlessPromoted(inj.engine.choose("", "START REPLICA SQL_THREAD"))(ctx, inj)
	case "worker-killed", "lock-wait", "deadlock":
		return inj.replica.ExecSQL(ctx, "SET GLOBAL innodb_lock_wait_timeout=DEFAULT", setReplicaVar+"transaction_retries=DEFAULT")
	case "wrong-password", "password-gave-up", "source-unreachable", "source-unknown", "source-untrusted",
		"account-dropped", "account-locked", "account-expired", "account-tls", "right-revoked":
		return inj.restoreConnection(ctx, before)
	case "source-log-missing", "source-log-damaged":
		return inj.restoreBinaryLogs(ctx)
	case "ahead-of-source": // on MySQL this fault commits a real transaction, which stays
		return unlessPromoted(inj.engine.choose("", "STOP REPLICA; SET GLOBAL gtid_slave_pos=@@gtid_binlog_pos; START REPLICA"))(ctx, inj)
	case "server-id-equal":
		return sequence(onReplica(fmt.Sprint("SET GLOBAL server_id=", inj.replica.index)), unlessPromoted("START REPLICA"))(ctx, inj)
	case "packet-too-small":
		return sequence(onReplica(setReplicaVar+"max_allowed_packet=DEFAULT"), unlessPromoted("STOP REPLICA; START REPLICA"))(ctx, inj)
	}

	if strings.HasPrefix(fault, "strict-") {
		return inj.replica.ExecSQL(ctx, "SET GLOBAL slave_ddl_exec_mode=DEFAULT")
	}
	return nil
}

// unlessPromoted returns a step that runs SQL text on the broken replica, unless it has been promoted and has no source
// any more.
func unlessPromoted(text string) step {
	return func(ctx context.Context, inj *injection) error {
		status, err := inj.replica.ReplicaStatus(ctx)
		if err != nil || status == nil {
			return err
		}
		return onReplica(text)(ctx, inj)
	}
}

// restoreConnection restores the replica's connection settings. It keeps a source that resilver has chosen since.
func (inj *injection) restoreConnection(ctx context.Context, before map[string]string) error {
	current, err := inj.replica.ReplicaStatus(ctx)
	if err != nil || current == nil {
		return err
	}
	password, err := inj.cluster.readPassword(replicationPasswordFile)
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
	if strings.HasSuffix(current["Source_Host"], ".invalid") {
		settings = append(settings, "HOST='"+before["Source_Host"]+"'")
	}

	change := inj.engine.changeSource + inj.cluster.retryOptions()
	for _, setting := range settings {
		change += ", " + inj.engine.sourcePrefix + setting
	}
	return inj.replica.ExecSQL(ctx, "STOP REPLICA", change, "START REPLICA")
}
