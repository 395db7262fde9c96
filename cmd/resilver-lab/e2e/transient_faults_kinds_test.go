//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// transientFault is a fault that clears without help. Its inject function returns once the cause is gone.
type transientFault struct {
	name        string
	primary     bool // it applies to the primary instead of a replica
	maxDuration time.Duration
	effect      faultEffect
	inject      func(ctx context.Context, h *transientFaultLab, n *lab.Node, lasts time.Duration) error
}

// faultEffect is what a fault means for automatic failover.
type faultEffect int

const (
	harmless     faultEffect = iota
	stopsServer              // mysqld is down, and a busy machine may take any time to restart it
	stopsSidecar             // the node does not count towards the quorum
	isolates                 // neither mysqld nor the sidecar can be reached
)

var transientFaults = []transientFault{
	{"is cut off", false, 90 * time.Second, isolates, injectPartition},
	{"is cut off", true, 90 * time.Second, isolates, injectPartition},
	{"is killed", false, time.Second, stopsServer, injectKill},
	{"is killed", true, time.Second, stopsServer, injectKill},
	{"is shut down", false, 20 * time.Second, stopsServer, injectShutdown},
	{"is shut down", true, time.Minute, stopsServer, injectShutdown},
	{"is stopped by an operator", false, 30 * time.Second, harmless, injectOperatorStop},
	{"has a row locked", false, 30 * time.Second, harmless, injectRowLock},
	{"has its applier killed", false, 10 * time.Second, harmless, injectApplierKill},
	{"has its receiver killed", false, 10 * time.Second, harmless, injectReceiverKill},
	{"has its sidecar killed", false, 20 * time.Second, stopsSidecar, injectSidecarLoss},
	{"has its sidecar killed", true, 20 * time.Second, stopsSidecar, injectSidecarLoss},
	{"has too many connections", true, 30 * time.Second, harmless, injectConnectionShortage},
}

// briefOutage stays below policy.failover_after (10 s) even though TCP's retransmission backoff can
// double it, and a Raft election may follow.
const briefOutage = 3 * time.Second

// withoutPrimaryDeaths leaves out the faults after which a failover is correct however short they are.
func withoutPrimaryDeaths(faults []transientFault) []transientFault {
	return slices.DeleteFunc(slices.Clone(faults), func(f transientFault) bool { return f.primary && f.effect == stopsServer })
}

// shortenOutages limits simultaneous faults to briefOutage if they isolate the primary, or if
// together they leave it without a quorum.
func shortenOutages(faults []transientFault) {
	leavesQuorum := func(f transientFault) bool { return f.effect == isolates || f.effect == stopsSidecar }
	noQuorum := len(faults) > 1 && leavesQuorum(faults[0]) && leavesQuorum(faults[1])
	for i, f := range faults {
		if noQuorum || f.primary && f.effect == isolates {
			faults[i].maxDuration = min(f.maxDuration, briefOutage)
		}
	}
}

func injectPartition(ctx context.Context, h *transientFaultLab, n *lab.Node, lasts time.Duration) error {
	return errors.Join(h.Isolate(ctx, n), lab.Sleep(ctx, lasts), h.RestoreNetwork(ctx))
}

func injectKill(ctx context.Context, _ *transientFaultLab, n *lab.Node, _ time.Duration) error {
	return errors.Join(n.Kill(ctx, lab.Mysqld), n.StartServer(ctx))
}

func injectShutdown(ctx context.Context, _ *transientFaultLab, n *lab.Node, lasts time.Duration) error {
	err := errors.Join(n.ExecSQL(ctx, "SHUTDOWN"), lab.WaitFor(ctx, time.Minute, n.Name+" to end", func(context.Context) (bool, string) {
		return n.PID(lab.Mysqld) == 0, "it runs"
	}), lab.Sleep(ctx, lasts))
	return errors.Join(err, n.StartServer(ctx))
}

// injectOperatorStop stops replication as an operator would. Nothing else may start it.
func injectOperatorStop(ctx context.Context, _ *transientFaultLab, n *lab.Node, lasts time.Duration) error {
	if err := errors.Join(n.ExecSQL(ctx, "STOP REPLICA"), lab.Sleep(ctx, lasts)); err != nil {
		return err
	}
	status, err := n.ReplicaStatus(ctx)
	if err == nil && (status["Replica_IO_Running"] != "No" || status["Replica_SQL_Running"] != "No") {
		err = errors.New("it was started against the operator's will")
	}
	return errors.Join(err, n.ExecSQL(ctx, "START REPLICA"))
}

// injectRowLock locks the end of the load's table for longer than the applier retries.
func injectRowLock(ctx context.Context, _ *transientFaultLab, n *lab.Node, lasts time.Duration) (err error) {
	statements := []string{"BEGIN", "SELECT id FROM lab.writes ORDER BY id DESC LIMIT 1 FOR UPDATE"}
	if n.Engine() == lab.MySQL { // which lets nobody lock a row while this is on
		if err := n.ExecSQL(ctx, "SET GLOBAL super_read_only = OFF"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, n.ExecSQL(ctx, "SET GLOBAL super_read_only = ON")) }()
	}
	return n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		for _, statement := range statements {
			if _, err := conn.ExecContext(ctx, statement); err != nil {
				return fmt.Errorf("%s: %w", statement, err)
			}
		}
		err := lab.Sleep(ctx, 8*time.Second+lasts)
		_, end := conn.ExecContext(ctx, "ROLLBACK")
		return errors.Join(err, end)
	})
}

// injectApplierKill kills the SQL thread. On MariaDB that looks like STOP REPLICA, so an operator must start it again.
func injectApplierKill(ctx context.Context, _ *transientFaultLab, n *lab.Node, lasts time.Duration) error {
	if err := n.KillApplier(ctx); err != nil || n.Engine() == lab.MySQL {
		return err
	}
	return errors.Join(lab.Sleep(ctx, lasts), n.ExecSQL(ctx, "START REPLICA"))
}

// injectReceiverKill kills the I/O thread. That looks like STOP REPLICA, so an operator must start it again.
func injectReceiverKill(ctx context.Context, _ *transientFaultLab, n *lab.Node, lasts time.Duration) error {
	if err := n.KillReceiver(ctx); err != nil {
		return err
	}
	return errors.Join(lab.Sleep(ctx, lasts), n.ExecSQL(ctx, "START REPLICA"))
}

func injectSidecarLoss(ctx context.Context, _ *transientFaultLab, n *lab.Node, lasts time.Duration) error {
	return errors.Join(n.Kill(ctx, lab.Sidecar), lab.Sleep(ctx, lasts), n.StartSidecar())
}

// injectConnectionShortage lets clients take all connections while the replicas have to reconnect.
func injectConnectionShortage(ctx context.Context, _ *transientFaultLab, n *lab.Node, lasts time.Duration) error {
	dumps, err := n.QueryRows(ctx, "SELECT ID AS id FROM information_schema.processlist WHERE COMMAND LIKE 'Binlog Dump%'")
	if err != nil {
		return err
	}
	return n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		statements := []string{"SET GLOBAL max_connections = 10"}
		for _, dump := range dumps {
			statements = append(statements, "KILL "+dump["id"])
		}
		var clients sync.WaitGroup
		for range 12 {
			clients.Go(func() { _, _ = n.QueryValue(ctx, fmt.Sprintf("SELECT SLEEP(%f)", lasts.Seconds())) }) // the last ones are refused
		}
		var errs []error
		for _, statement := range statements {
			_, err := conn.ExecContext(ctx, statement)
			errs = append(errs, err)
		}
		clients.Wait()
		_, err := conn.ExecContext(ctx, "SET GLOBAL max_connections = 100")
		return errors.Join(append(errs, err)...)
	})
}
