//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
)

// shortStall lets a fault outlast policy.failover_after_stall without making the test slow.
var shortStall = map[string]string{"policy.failover_after_stall": "15s"}

const (
	// busyFor is how long each fault is applied, and busyAtLeast how long it must have had its effect.
	busyFor     = 28 * time.Second
	busyAtLeast = 25 * time.Second
	// slowDiskRate, in bytes per second, makes writing the rows of insertManyRows take longer than busyFor.
	slowDiskRate = 1 << 20
)

// survived is the outcome for a primary whose commits may wait for as long as the fault lasts.
var survived = outcome{downtime: busyFor + 20*time.Second}

// busyIncidents are about a primary that is slow or blocked, but must keep its role.
var busyIncidents = []incident{
	{
		name:   "busy-cpu",
		policy: shortStall,
		event:  keepsRole(saturateCPU),
		want:   outcome{downtime: 10 * time.Second},
	},
	{
		name:     "busy-slow-disk",
		policy:   shortStall,
		ownDisks: true,
		event:    keepsRole(freezeDiskRepeatedly),
		want:     survived,
	},
	{
		name:     "busy-large-commit",
		policy:   shortStall,
		ownDisks: true,
		event:    keepsRole(commitLargeTransaction),
		want:     survived,
	},
	{
		name:     "busy-long-alter",
		policy:   shortStall,
		ownDisks: true,
		before:   func(r *incidentRun) { r.sql(r.db1, insertManyRows) },
		event:    keepsRole(alterLargeTable),
		want:     outcome{downtime: survived.downtime, tableLocked: true},
	},
	{
		name:   "busy-global-read-lock",
		policy: shortStall,
		event:  keepsRole(holdGlobalReadLock),
		want:   survived,
	},
	{
		name:   "busy-backup-lock",
		policy: shortStall,
		event:  keepsRole(holdBackupLock),
		want:   survived,
	},
	{
		name:   "busy-max-connections",
		policy: shortStall,
		event:  keepsRole(exhaustConnections(false)),
		want:   survived,
	},
	{
		name:   "busy-max-connections-sidecar-disconnected",
		policy: shortStall,
		event:  keepsRole(exhaustConnections(true)),
		want:   survived,
	},
	{
		name:     "busy-semi-sync-wait",
		policy:   shortStall,
		semiSync: true,
		event:    keepsRole(stopAllReceivers),
		want:     survived,
	},
}

// busyFault applies a fault to db1 and ends it. It returns how long the fault was seen to have its
// effect. conn is a root session on db1.
type busyFault func(ctx context.Context, r *incidentRun, conn *sql.Conn) (time.Duration, error)

// keepsRole is an event that applies a fault, and checks that resilver leaves db1 alone.
func keepsRole(fault busyFault) func(*incidentRun) {
	return func(r *incidentRun) {
		pid, fencings := r.db1.PID(lab.Mysqld), r.loggedFencings(r.db1)

		ctx, cancel := context.WithTimeout(r.ctx, 3*time.Minute)
		defer cancel()
		var lasted time.Duration
		err := r.db1.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
			lasted, err = fault(ctx, r, conn)
			return err
		})
		switch {
		case err != nil:
			r.t.Errorf("apply the fault: %v", err)
		case lasted < busyAtLeast:
			r.t.Errorf("the fault had its effect for %s, want at least %s", lasted, busyAtLeast)
		default:
			r.t.Logf("the fault had its effect for %.1f s", lasted.Seconds())
		}
		r.pause(5 * time.Second) // a failover may have just begun

		if now := r.db1.PID(lab.Mysqld); now != pid {
			r.t.Errorf("mysqld on db1 was stopped or restarted: its pid was %d and is %d", pid, now)
		}
		if all := r.loggedFencings(r.db1); len(all) > len(fencings) {
			r.t.Errorf("db1 was fenced:\n%s", strings.Join(all, ""))
		}
		must(r.t, checkNoFailover(r.ctx, r.Cluster))
		r.requirePrimary(r.db1)
	}
}

// loggedFencings returns the log lines in which the sidecar or the fence process reports a fencing.
func (r *incidentRun) loggedFencings(n *lab.Node) (lines []string) {
	for _, path := range []string{n.SidecarLog(), n.SuperviseLog()} {
		log, err := os.ReadFile(path)
		must(r.t, err)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "fenced the primary") || strings.Contains(line, "killed the primary") {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// checkNoFailover returns an error if any history has a failover, or if db1 is not the recorded primary.
func checkNoFailover(ctx context.Context, c *lab.Cluster) error {
	for _, n := range c.Nodes {
		history, err := n.RebuildHistory(ctx)
		if err != nil {
			return err
		}
		for _, record := range history {
			if record.Failover != nil {
				return fmt.Errorf("false failover to %s: %s", record.Node, record.Failover.CauseMessage)
			}
		}
	}
	return c.WaitRecordedAsPrimary(ctx, c.Node(1), time.Minute)
}

// stalledFor is the longest time without an acknowledged commit since the event began, up to now.
func (r *incidentRun) stalledFor() time.Duration {
	return append(r.clients.Commits(), ledger.Commit{Acknowledged: time.Now()}).LongestGap(r.began)
}

func execAll(ctx context.Context, conn *sql.Conn, statements ...string) error {
	for _, statement := range statements {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%.60s: %w", statement, err)
		}
	}
	return nil
}

const (
	errnoTooManyConnections = 1040
	errnoUnknownThread      = 1094
	errnoLockWaitTimeout    = 1205
)

func hasErrno(err error, number uint16) bool {
	var serverErr *mysql.MySQLError
	return errors.As(err, &serverErr) && serverErr.Number == number
}

func saturateCPU(ctx context.Context, r *incidentRun, _ *sql.Conn) (time.Duration, error) {
	stop, err := r.db1.SaturateCPU()
	if err != nil {
		return 0, err
	}
	r.clients.SetFullSpeed(true)
	defer r.clients.SetFullSpeed(false)

	var saturated time.Duration
	err = lab.WaitFor(ctx, 2*busyFor, "db1 to be short of CPU", func(context.Context) (bool, string) {
		var err error
		saturated, err = r.db1.CPUSaturatedFor()
		return saturated >= busyFor, fmt.Sprint(saturated, err)
	})
	return saturated, errors.Join(err, stop())
}

// freezeDiskRepeatedly lets the disk complete writes for only a moment every three seconds.
func freezeDiskRepeatedly(ctx context.Context, r *incidentRun, _ *sql.Conn) (time.Duration, error) {
	const frozen, thawed = 3 * time.Second, 200 * time.Millisecond
	for began := time.Now(); time.Since(began) < busyFor; {
		if err := errors.Join(r.db1.FreezeDisk(), lab.Sleep(ctx, frozen), r.db1.ThawDisk(), lab.Sleep(ctx, thawed)); err != nil {
			return 0, err
		}
	}

	var stalled time.Duration
	commits := append(r.clients.Commits(), ledger.Commit{Acknowledged: time.Now()})
	for i := 1; i < len(commits); i++ {
		if gap := commits[i].Acknowledged.Sub(commits[i-1].Acknowledged); gap > frozen/2 && commits[i].Acknowledged.After(r.began) {
			stalled += gap
		}
	}
	return stalled, nil
}

// insertManyRows adds about 50 MB to the clients' table, far above the clients' ids.
const insertManyRows = `INSERT INTO lab.writes (id, sum, body)
	WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 449)
	SELECT 1000000000 + a.i * 450 + b.i, 0, REPEAT('x', 250) FROM n a, n b ORDER BY 1`

// commitLargeTransaction keeps all other commits queued behind one that is syncing its binary log.
func commitLargeTransaction(ctx context.Context, r *incidentRun, conn *sql.Conn) (time.Duration, error) {
	if err := execAll(ctx, conn, "SET GLOBAL sync_binlog=1", "BEGIN", insertManyRows); err != nil {
		return 0, err
	}
	return runOnSlowDisk(ctx, r, conn, "COMMIT")
}

// alterLargeTable copies the clients' table, which blocks their writes.
func alterLargeTable(ctx context.Context, r *incidentRun, conn *sql.Conn) (time.Duration, error) {
	return runOnSlowDisk(ctx, r, conn, "ALTER TABLE lab.writes FORCE, ALGORITHM=COPY, LOCK=SHARED")
}

// runOnSlowDisk throttles mysqld's writes until the clients have waited for busyFor, so that a statement
// takes as long as it would with gigabytes of data. It returns how long the statement blocked them.
func runOnSlowDisk(ctx context.Context, r *incidentRun, conn *sql.Conn, statement string) (time.Duration, error) {
	stop, err := r.db1.ThrottleWrites(slowDiskRate)
	if err != nil {
		return 0, err
	}
	stopped := make(chan error)
	go func() {
		err := lab.WaitFor(ctx, 2*busyFor, "the clients to wait for the statement", func(context.Context) (bool, string) {
			stalled := r.stalledFor()
			return stalled >= busyFor, stalled.String()
		})
		stopped <- errors.Join(err, stop())
	}()

	began := time.Now()
	err = execAll(ctx, conn, statement)
	lasted := min(time.Since(began), r.stalledFor())
	return lasted, errors.Join(err, <-stopped)
}

func holdGlobalReadLock(ctx context.Context, r *incidentRun, conn *sql.Conn) (time.Duration, error) {
	err := errors.Join(execAll(ctx, conn, "FLUSH TABLES WITH READ LOCK"), lab.Sleep(ctx, busyFor))
	return r.stalledFor(), errors.Join(err, execAll(ctx, conn, "UNLOCK TABLES"))
}

// holdBackupLock takes the lock of the engine's backup tool. MariaDB's blocks commits, MySQL's only DDL.
func holdBackupLock(ctx context.Context, r *incidentRun, conn *sql.Conn) (time.Duration, error) {
	if r.Engine() == lab.MariaDB {
		err := errors.Join(execAll(ctx, conn, "BACKUP STAGE START", "BACKUP STAGE BLOCK_COMMIT"), lab.Sleep(ctx, busyFor))
		return r.stalledFor(), errors.Join(err, execAll(ctx, conn, "BACKUP STAGE END"))
	}

	if err := execAll(ctx, conn, "LOCK INSTANCE FOR BACKUP"); err != nil {
		return 0, err
	}
	began := time.Now()
	err := r.db1.ExecSQL(ctx, fmt.Sprintf("SET lock_wait_timeout=%.0f", busyFor.Seconds()), "CREATE TABLE lab.blocked (id INT PRIMARY KEY)")
	if !hasErrno(err, errnoLockWaitTimeout) {
		return 0, errors.Join(errors.New("DDL did not time out on the backup lock"), err)
	}
	return time.Since(began), execAll(ctx, conn, "UNLOCK INSTANCE")
}

// exhaustConnections makes db1 refuse every new connection, even that of an administrator.
func exhaustConnections(disconnectSidecar bool) busyFault {
	const limit = 10 // the lowest that MariaDB accepts
	return func(ctx context.Context, r *incidentRun, conn *sql.Conn) (lasted time.Duration, err error) {
		err = withIdleSessions(ctx, r.db1, limit+1, func() error {
			if err := execAll(ctx, conn, fmt.Sprint("SET GLOBAL max_connections=", limit)); err != nil {
				return err
			}
			if disconnectSidecar {
				if err := killSidecarSessions(ctx, conn); err != nil {
					return err
				}
			}

			for began := time.Now(); lasted < busyFor; lasted = time.Since(began) {
				if err := r.db1.ExecSQL(ctx, "DO 1"); !hasErrno(err, errnoTooManyConnections) {
					return errors.Join(errors.New("a new connection was not refused with `Too many connections`"), err)
				}
				if err := lab.Sleep(ctx, time.Second); err != nil {
					return err
				}
			}
			return nil
		})
		return lasted, errors.Join(err, execAll(ctx, conn, "SET GLOBAL max_connections=100"))
	}
}

// withIdleSessions keeps count sessions open while f runs.
func withIdleSessions(ctx context.Context, n *lab.Node, count int, f func() error) error {
	if count == 0 {
		return f()
	}
	return n.WithSession(ctx, func(ctx context.Context, _ *sql.Conn) error { return withIdleSessions(ctx, n, count-1, f) })
}

func killSidecarSessions(ctx context.Context, conn *sql.Conn) error {
	var ids sql.NullString
	if err := conn.QueryRowContext(ctx, "SELECT GROUP_CONCAT(ID) FROM information_schema.processlist WHERE USER = 'resilver'").Scan(&ids); err != nil {
		return err
	}
	if !ids.Valid {
		return errors.New("the sidecar has no session to kill")
	}
	for id := range strings.SplitSeq(ids.String, ",") {
		if err := execAll(ctx, conn, "KILL "+id); err != nil && !hasErrno(err, errnoUnknownThread) {
			return err
		}
	}
	return nil
}

// stopAllReceivers leaves db1's commits waiting for a semi-sync acknowledgement.
func stopAllReceivers(ctx context.Context, r *incidentRun, _ *sql.Conn) (time.Duration, error) {
	for _, n := range r.Nodes[1:] {
		r.sql(n, "STOP REPLICA IO_THREAD")
	}
	err := lab.Sleep(ctx, busyFor)
	stalled := r.stalledFor()
	for _, n := range r.Nodes[1:] {
		err = errors.Join(err, n.ExecSQL(ctx, "START REPLICA IO_THREAD"))
	}
	return stalled, err
}
