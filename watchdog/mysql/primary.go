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

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
)

// This file has the checks and steps of a promotion. Demotion and fencing are in readonly.go.

// PrimarySettings reads what matters when the primary role moves: semi-sync settings, scheduled events and, on
// MariaDB, the connected accounts that bypass read_only.
func (s *Server) PrimarySettings(ctx context.Context) (model.PrimarySettings, error) {
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (model.PrimarySettings, error) {
		var settings model.PrimarySettings
		err := errors.Join(ss.readSemiSyncSettings(ctx, &settings), ss.readEventSettings(ctx, &settings))
		if err == nil && ss.version.flavor == flavorMariaDB {
			err = ss.readReadOnlyBypassers(ctx, &settings)
		}
		return settings, err
	})
}

// InheritedSettings reads what a new primary takes over from this one: the semi-sync settings and scheduled events.
// Unlike [Server.PrimarySettings], it omits the connected accounts that bypass read_only. MariaDB cannot list those
// while its disk is full or hangs, and a failover does not need them.
//
// If only the events cannot be read, it returns the semi-sync settings with the error. A failover needs them to choose
// a replica.
func (s *Server) InheritedSettings(ctx context.Context) (model.PrimarySettings, error) {
	var settings model.PrimarySettings
	server := s.urgent()
	ss, err := server.session(ctx)
	if err != nil {
		return settings, err
	}
	semiSyncErr := ss.readSemiSyncSettings(ctx, &settings)

	ss, err = server.sessionForEvents(ctx, ss)
	if err == nil {
		defer ss.release()
		err = ss.readEventSettings(ctx, &settings)
	}
	return settings, errors.Join(semiSyncErr, err)
}

// Position returns the GTID position of everything that the server has committed, for [Server.WaitForPosition].
func (s *Server) Position(ctx context.Context) (string, error) {
	return inSession(ctx, s.urgent(), func(ss *session) (string, error) { return ss.position(ctx) })
}

// position returns the GTID position of everything that the server has committed. Another server can wait until it has
// reached that position.
func (ss *session) position(ctx context.Context) (string, error) {
	if ss.version.flavor == flavorMariaDB {
		// MariaDB's executed set is unsuitable: it can contain server ids that a cloned replica has never seen.
		return ss.version.positionCoveringSnapshot(ctx, ss)
	}
	return ss.version.executedGTIDs(ctx, ss)
}

// WaitForPosition waits until the server has executed another server's position. After the timeout it returns an
// error that lists the missing GTIDs. It polls, because MariaDB's own wait function counts only transactions that
// arrived through replication.
func (s *Server) WaitForPosition(ctx context.Context, position string, timeout time.Duration) error {
	return s.withSession(ctx, func(ss *session) error {
		start := time.Now()
		delay := time.Millisecond
		for {
			executed, err := ss.version.executedGTIDs(ctx, ss)
			if err != nil {
				return err
			}
			missing, err := gtidset.Subtract(position, executed)
			if err != nil || missing == "" {
				return err
			}

			if time.Since(start) >= timeout {
				return fmt.Errorf("after %s it still lacks %s", timeout, missing)
			}
			time.Sleep(delay)
			delay = min(2*delay, positionPollInterval/5)
		}
	})
}

// StopReceiver stops the I/O thread. The appliers keep running, which preserves the relay logs.
func (s *Server) StopReceiver(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		return ss.stopReceiver(ctx, slowTimeout)
	})
}

// StopReplica stops both threads of all channels.
func (s *Server) StopReplica(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error { return ss.stopReplica(ctx) })
}

// SetWritable turns off read_only, and with it super_read_only. If semiSync is not nil, it first enables semi-sync
// as a source with those settings, in the form that [Server.PrimarySettings] returns them.
//
// authorize is called just before the change and can veto it. All steps share one session, which a restart of
// mysqld would end, so the authorization never applies to a later process.
func (s *Server) SetWritable(ctx context.Context, semiSync map[string]string, authorize func() error) error {
	return s.withSession(ctx, func(ss *session) error {
		if semiSync != nil {
			if err := ss.enableSemiSyncSource(ctx, semiSync); err != nil {
				return err
			}
		}
		if err := authorize(); err != nil {
			return err
		}
		return ss.exec(ctx, changeTimeout, "turn off read_only", "SET GLOBAL read_only = OFF")
	})
}

// toolAccounts and toolSchemas are the name prefixes that the manuals of other failover tools suggest.
var (
	toolAccounts = []string{"orchestrator", "orc_", "maxscale", "repman", "replication-manager", "replication_manager", "xenon"}
	toolSchemas  = []string{"orchestrator", "_pseudo_gtid_", "replication_manager_schema"}
)

// DetectFailoverTools lists the connected accounts and the schemas that suggest another tool may promote servers.
func (s *Server) DetectFailoverTools(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		var found []string
		search := func(kind, query string, prefixes []string) error {
			rows, err := ss.query(ctx, "look for failover tools", query)
			for _, r := range rows {
				name := r.text("name")
				if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
					found = append(found, kind+" "+name)
				}
			}
			return errors.Join(err, rows.err())
		}

		accountsQuery := "SELECT DISTINCT USER AS name FROM " + ss.version.syntax().processListTable + " " + whereClientSessions
		accountsErr := search("account", accountsQuery, toolAccounts)
		schemasErr := search("schema", "SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA", toolSchemas)
		return found, errors.Join(accountsErr, schemasErr)
	})
}

// remoteUsers selects the user names of the clients that are connected over TCP. The process list does not show which
// of several accounts with one name a client uses, so all of them count.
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

// readReadOnlyBypassers adds the connected MariaDB accounts that can write despite read_only to settings.Privileged.
// For each one, it adds the holder of that privilege to settings.Grantees: either the account itself or one of its
// roles.
func (ss *session) readReadOnlyBypassers(ctx context.Context, settings *model.PrimarySettings) error {
	for _, query := range []string{directBypassers, roleBypassers} {
		rows, err := ss.query(ctx, "list connected accounts that bypass read_only", query)
		for _, r := range rows {
			account, role := r.text("account"), r.text("role")
			settings.Grantees = append(settings.Grantees, cmp.Or(role, account))
			if role != "" {
				account += " via role " + role
			}
			settings.Privileged = append(settings.Privileged, account)
		}
		if err := errors.Join(err, rows.err()); err != nil {
			return err
		}
	}
	slices.Sort(settings.Privileged)
	return nil
}

// errnoLockWaitTimeout is ER_LOCK_WAIT_TIMEOUT.
const errnoLockWaitTimeout = 1205

// PromotionLock returns the global read lock or MySQL backup lock that would block this server's promotion now. The
// result is zero if there is none.
func (s *Server) PromotionLock(ctx context.Context) (model.Lock, error) {
	return inSession(ctx, s, func(ss *session) (model.Lock, error) {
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

// findInstanceLock returns MySQL's global read lock or backup lock, if a session holds or has requested one.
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

// Another probe can make one attempt fail. A global read lock makes all of them fail.
const (
	lockProbes     = 4
	lockProbePause = 10 * time.Millisecond
)

// probeGlobalReadLock detects whether a session holds MariaDB's global read lock. MariaDB lists no locks by default, so
// this tests whether writes are blocked. It reports the lock only if they are in every attempt, and otherwise returns
// the zero Lock.
func (ss *session) probeGlobalReadLock(ctx context.Context) (model.Lock, error) {
	for range lockProbes {
		if blocked, err := ss.allWritesBlocked(ctx); !blocked {
			return model.Lock{}, err
		}
		time.Sleep(lockProbePause + rand.N(lockProbePause)) //nolint:gosec // jitter, so that two probes do not collide again
	}
	return model.Lock{Kind: model.GlobalReadLock}, nil
}

// writeProbes lock two system tables for writing, but match no row. The sidecar's account may update only the first.
var writeProbes = []string{
	"UPDATE mysql.event SET status = status WHERE FALSE",
	"SELECT 1 FROM mysql.help_relation WHERE FALSE FOR UPDATE",
}

// allWritesBlocked reports whether a lock blocks writes throughout a MariaDB server. It does not wait for locks. One
// blocked table proves nothing: system tables have table locks, so any reader blocks writes to them, and the schema
// check reads mysql.event for as long as it runs.
func (ss *session) allWritesBlocked(ctx context.Context) (bool, error) {
	for _, probe := range writeProbes {
		err := ss.exec(ctx, ss.server.opts.Timeout, "look for the global read lock", "SET STATEMENT lock_wait_timeout = 0 FOR "+probe)
		if errno(err) != errnoLockWaitTimeout {
			return false, err
		}
	}
	return true, nil
}
