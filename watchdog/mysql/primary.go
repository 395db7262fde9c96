package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// This file has a server become the primary, and cease to be.

// PrimarySettings reads what the server does as the primary, or could.
func (s *Server) PrimarySettings(ctx context.Context) (model.PrimarySettings, error) {
	return in(ctx, s, func(ss *session) (d model.PrimarySettings, err error) {
		if err = errors.Join(ss.readSemiSyncSettings(ctx, &d), ss.readEventSettings(ctx, &d)); err != nil || ss.version.flavor != flavorMariaDB {
			return d, err
		}
		err = ss.readOnlyBypassers(ctx, &d)
		return d, err
	})
}

// Position is all that the server has committed, as Await takes it.
func (s *Server) Position(ctx context.Context) (string, error) {
	return in(ctx, s, func(ss *session) (string, error) { return ss.position(ctx) })
}

func (ss *session) position(ctx context.Context) (string, error) {
	if ss.version.flavor == flavorMariaDB { // whose executed set may name servers that a copy never heard of
		return ss.version.reached(ctx, ss)
	}
	return ss.version.executed(ctx, ss)
}

// WaitForPosition returns once the server has executed a position of another one, and names what it lacks
// where that takes longer than within. It looks, as the servers' own functions that wait count only
// what came by replication on MariaDB.
func (s *Server) WaitForPosition(ctx context.Context, position string, within time.Duration) error {
	return s.with(ctx, func(ss *session) error {
		for began, pause := time.Now(), time.Millisecond; ; pause = min(2*pause, followPause/5) {
			executed, err := ss.version.executed(ctx, ss)
			if err != nil {
				return err
			}
			want, have, err := ss.sets("wait for a position", position, executed)
			if err != nil {
				return err
			}
			lacks, err := ss.version.subtract(ctx, ss, want, have)
			if err != nil || lacks == "" {
				return err
			}
			if time.Since(began) >= within {
				return fmt.Errorf("after %s it still lacks %s", within, lacks)
			}
			time.Sleep(pause)
		}
	})
}

// StopReceiver leaves the appliers running, and so the relay logs.
func (s *Server) StopReceiver(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error {
		return ss.exec(ctx, slowLimit, "stop the I/O thread", ss.version.words().stopReplica+" IO_THREAD")
	})
}

// StopReplica stops both threads of all channels.
func (s *Server) StopReplica(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error { return ss.stopReplica(ctx) })
}

// SetWritable ends read_only, and super_read_only with it. Where semiSync is given, as Duties has
// it, the source's side is turned on before; in one session, which a restart would end, and after
// may has agreed, whose word is then for no later start.
func (s *Server) SetWritable(ctx context.Context, semiSync map[string]string, may func() error) error {
	return s.with(ctx, func(ss *session) error {
		if semiSync != nil {
			if err := ss.enableSemiSyncSource(ctx, semiSync); err != nil {
				return err
			}
		}
		if err := may(); err != nil {
			return err
		}
		return ss.exec(ctx, changeTimeout, "turn off read_only", "SET GLOBAL read_only = OFF")
	})
}

// toolAccounts and toolSchemas are how the names begin that the manuals of failover tools give theirs.
var (
	toolAccounts = []string{"orchestrator", "orc_", "maxscale", "repman", "replication-manager", "replication_manager", "xenon"}
	toolSchemas  = []string{"orchestrator", "_pseudo_gtid_", "replication_manager_schema"}
)

// DetectFailoverTools are signs that another tool may promote servers here: accounts that are connected, and schemas.
func (s *Server) DetectFailoverTools(ctx context.Context) ([]string, error) {
	return in(ctx, s, func(ss *session) (marks []string, err error) {
		look := func(what, query string, names []string) error {
			rows, err := ss.query(ctx, "look for failover tools", query)
			for _, r := range rows {
				if name := r.text("name"); slices.ContainsFunc(names, func(begins string) bool { return strings.HasPrefix(name, begins) }) {
					marks = append(marks, what+" "+name)
				}
			}
			return errors.Join(err, rows.err())
		}
		err = errors.Join(look("account", "SELECT DISTINCT USER AS name FROM "+ss.version.words().sessions+" "+whereClientSessions, toolAccounts),
			look("schema", "SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA", toolSchemas))
		return marks, err
	})
}

// remoteUsers are the user names of the clients that are connected over TCP. The process list does
// not show which of several accounts with one name a client uses, so all of them count.
const remoteUsers = `SELECT USER FROM information_schema.PROCESSLIST ` + whereClientSessions + ` AND HOST LIKE '%:%'`

// bypassesReadOnly tests the privilege bits of the row p of mysql.global_priv: bit 33 is READ_ONLY
// ADMIN, and bit 15 is SUPER, which implies it for a row that was last changed before MariaDB 10.11.
// USER_PRIVILEGES would be simpler, but it omits roles and does not escape quotes in names.
const bypassesReadOnly = `CAST(JSON_VALUE(p.Priv, '$.access') AS UNSIGNED) & (1 << 33 | IF(COALESCE(JSON_VALUE(p.Priv, '$.version_id'), 0) < 101100, 1 << 15, 0))`

const isConnected = `Host <> '' AND BINARY User IN (SELECT BINARY USER FROM (` + remoteUsers + `) AS connected)`

const directBypassers = `SELECT CONCAT(QUOTE(User), '@', QUOTE(Host)) AS account, '' AS role FROM mysql.global_priv p
	WHERE ` + isConnected + ` AND ` + bypassesReadOnly

// roleBypassers follows every role that an account may activate, including nested roles and PUBLIC.
const roleBypassers = `WITH RECURSIVE
	accounts AS (SELECT User, Host FROM mysql.global_priv WHERE ` + isConnected + `),
	reachable AS (
		SELECT a.User, a.Host, m.Role FROM accounts a JOIN mysql.roles_mapping m ON m.User = a.User AND m.Host = a.Host
		UNION SELECT User, Host, 'PUBLIC' FROM accounts
		UNION SELECT g.User, g.Host, m.Role FROM reachable g JOIN mysql.roles_mapping m ON m.User = g.Role AND m.Host = '')
	SELECT CONCAT(QUOTE(g.User), '@', QUOTE(g.Host)) AS account, IF(g.Role = 'PUBLIC', 'PUBLIC', QUOTE(g.Role)) AS role
	FROM reachable g JOIN mysql.global_priv p ON p.User = g.Role AND p.Host = ''
	WHERE ` + bypassesReadOnly

// readOnlyBypassers notes the connected MariaDB accounts that can write despite read_only.
func (ss *session) readOnlyBypassers(ctx context.Context, d *model.PrimarySettings) error {
	for _, query := range []string{directBypassers, roleBypassers} {
		rows, err := ss.query(ctx, "list connected accounts that bypass read_only", query)
		for _, r := range rows {
			account, role := r.text("account"), r.text("role")
			d.Grantees = append(d.Grantees, cmp.Or(role, account))
			if role != "" {
				account += " via role " + role
			}
			d.Privileged = append(d.Privileged, account)
		}
		if err = errors.Join(err, rows.err()); err != nil {
			return err
		}
	}
	slices.Sort(d.Privileged)
	return nil
}

// errLockWaitTimeout is ER_LOCK_WAIT_TIMEOUT.
const errLockWaitTimeout = 1205

// PromotionLock returns the lock that would block this server's promotion now, if there is one.
func (s *Server) PromotionLock(ctx context.Context) (model.Lock, error) {
	return in(ctx, s, func(ss *session) (model.Lock, error) {
		if ss.version.flavor == flavorMariaDB {
			return ss.probeGlobalReadLock(ctx)
		}
		return ss.findInstanceLock(ctx)
	})
}

// instanceLocks lists the global read lock first. A request that still waits blocks writers, too.
const instanceLocks = `SELECT t.PROCESSLIST_ID AS id, l.OBJECT_TYPE = 'GLOBAL' AS blocks_writes
	FROM performance_schema.metadata_locks AS l JOIN performance_schema.threads AS t ON t.THREAD_ID = l.OWNER_THREAD_ID
	WHERE l.OBJECT_TYPE IN ('GLOBAL', 'BACKUP LOCK') AND l.LOCK_TYPE = 'SHARED' ORDER BY blocks_writes DESC LIMIT 1`

func (ss *session) findInstanceLock(ctx context.Context) (model.Lock, error) {
	rows, err := ss.query(ctx, "look for backup locks", instanceLocks)
	if err != nil || len(rows) == 0 {
		return model.Lock{}, err
	}
	lock := model.Lock{Kind: model.BackupLock, Session: rows[0].unsigned("id")}
	if rows[0].yes("blocks_writes") {
		lock.Kind = model.GlobalReadLock
	}
	return lock, rows.err()
}

// A reader of mysql.event can make one probe fail. A global read lock makes all of them fail.
const (
	lockProbes     = 4
	lockProbePause = 10 * time.Millisecond
)

// probeGlobalReadLock tries an update that matches no row, because MariaDB lists no locks by default.
func (ss *session) probeGlobalReadLock(ctx context.Context) (model.Lock, error) {
	for range lockProbes {
		err := ss.exec(ctx, ss.s.o.Timeout, "look for the global read lock",
			"SET STATEMENT lock_wait_timeout = 0 FOR UPDATE mysql.event SET status = status WHERE FALSE")
		if errno(err) != errLockWaitTimeout {
			return model.Lock{}, err
		}
		time.Sleep(lockProbePause + rand.N(lockProbePause)) //nolint:gosec // only so that two probes do not meet again
	}
	return model.Lock{Kind: model.GlobalReadLock}, nil
}
