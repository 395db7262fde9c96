package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"resilver/watchdog"
)

// This file has a server become the primary, and cease to be.

// Duties reads what the server does as the primary, or could.
func (s *Server) Duties(ctx context.Context) (watchdog.Duties, error) {
	return in(ctx, s, func(ss *session) (d watchdog.Duties, err error) {
		if err = errors.Join(ss.semiSyncDuties(ctx, &d), ss.eventDuties(ctx, &d)); err != nil || ss.version.flavor != flavorMariaDB {
			return d, err
		}
		rows, err := ss.query(ctx, "list clients that read_only lets write", privileged)
		for _, r := range rows {
			d.Privileged = append(d.Privileged, r.text("user"))
		}
		return d, errors.Join(err, rows.err())
	})
}

// privileged are the accounts of MariaDB's clients from elsewhere that may get past read_only. Which
// role a session has taken cannot be told.
const privileged = `SELECT DISTINCT USER AS user FROM information_schema.PROCESSLIST ` + clients + ` AND HOST LIKE '%:%' AND (
	USER IN (SELECT User FROM mysql.roles_mapping) OR EXISTS (SELECT 1 FROM information_schema.USER_PRIVILEGES
		WHERE PRIVILEGE_TYPE IN ('READ_ONLY ADMIN', 'SUPER') AND LOCATE(CONCAT(QUOTE(USER), '@'), GRANTEE) = 1))`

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

// Await returns once the server has executed a position of another one, and names what it lacks
// where that takes longer than within. It looks, as the servers' own functions that wait count only
// what came by replication on MariaDB.
func (s *Server) Await(ctx context.Context, position string, within time.Duration) error {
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

// resigned is a primary that Resign has closed.
type resigned struct{ ss *session }

// Resign closes the primary to writers, and ends the sessions of its clients, who then look for the
// next one. It ends no statement for that: where one is in the way for more than a moment it fails,
// and the server may be closed or not.
func (s *Server) Resign(ctx context.Context) (watchdog.Resigned, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	// The server gives up by itself, too: this process may not be there to kill the statement.
	err = ss.exec(ctx, closeLimit, "bound the wait for locks", "SET SESSION lock_wait_timeout = ?", int(2*patient.Seconds()))
	if lock := ss.version.words().lockFirst; err == nil && lock != "" {
		err = ss.exec(ctx, patient, "take the global read lock", lock)
	}
	if closes := ss.version.words().closes; err == nil {
		err = ss.exec(ctx, patient, "set "+closes, "SET GLOBAL "+closes+" = ON")
	}
	if err == nil {
		err = ss.endClients(ctx)
	}
	if err == nil {
		return resigned{ss}, nil
	}
	if ss.drop(); errors.Is(err, ErrHung) {
		err = fmt.Errorf("%w%s", err, s.longest(ctx))
	}
	return nil, err
}

// longest names the client whose statement has run longest, as an end to a sentence.
func (s *Server) longest(ctx context.Context) string {
	rows, _ := in(ctx, s, func(ss *session) (answer, error) { // the failure is told in any case
		return ss.query(ctx, "list sessions", "SELECT ID AS id, USER AS user, TIME AS seconds FROM "+ss.version.words().sessions+" "+clients+" AND COMMAND <> 'Sleep' ORDER BY TIME DESC LIMIT 1")
	})
	const why = "; a statement that writes, a lock, or a commit that no replica acknowledges is in the way"
	if len(rows) == 0 {
		return why
	}
	return fmt.Sprintf("%s: the oldest statement is that of session %d (%s), for %d s", why, rows[0].unsigned("id"), rows[0].text("user"), rows[0].int("seconds"))
}

func (r resigned) Position(ctx context.Context) (string, error) {
	now, err := r.ss.version.openness(ctx, r.ss)
	if err == nil && !now.SuperReadOnly {
		err = errors.New("somebody has opened the server again")
	}
	if err != nil {
		return "", err
	}
	return r.ss.position(ctx)
}

// Release first ends who has come since: the lock may be all that holds their statements back.
func (r resigned) Release(ctx context.Context) {
	if err := r.ss.endClients(ctx); err != nil {
		r.ss.s.o.Logger.Debug("clients of the old primary are not ended", "error", err)
	}
	r.ss.drop()
}

// Fence closes a primary whose lease ends, whatever is in the way, and tells no client that a commit is
// done which no replica has. After an error it may be open, and without semi-sync: it has to be killed.
func (s *Server) Fence(ctx context.Context) error {
	closer, err := s.session(ctx)
	if err != nil {
		return err
	}
	closed := make(chan error, 1)
	go func() {
		defer closer.drop()
		closed <- closer.exec(ctx, closeLimit, "close the primary", "SET GLOBAL "+closer.version.words().closes+" = ON")
	}()
	return s.with(ctx, func(ss *session) error {
		for {
			select {
			case err := <-closed:
				return errors.Join(err, ss.endClients(ctx))
			case <-time.After(followPause / 5):
			}
			if err := ss.clearTheWay(ctx, closer.id); err != nil {
				return err
			}
		}
	})
}

// clearTheWay ends what the session that closes the server waits for. Writers that come later wait
// behind that one, so none is left to hear it when MySQL lets go of commits that wait for a replica, which
// KILL does not make it do.
func (ss *session) clearTheWay(ctx context.Context, closer uint64) error {
	waits, err := ss.query(ctx, "list sessions", "SELECT ID FROM "+ss.version.words().sessions+" WHERE ID = ? AND COMMAND = 'Query'", closer)
	if err != nil || len(waits) == 0 {
		return err
	}
	if err := ss.endClients(ctx); err != nil || ss.version.flavor == flavorMariaDB {
		return err
	}
	v, err := ss.semiSync(ctx)
	if err == nil {
		_, err = v.set(ctx, ss, sourceSide+"enabled", "OFF")
	}
	return err
}

// Greets says that the server speaks to a new connection, as it does beside a lock or a full disk.
func (s *Server) Greets(ctx context.Context) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", s.o.Socket)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}

// StopReceiver leaves the appliers running, and so the relay logs.
func (s *Server) StopReceiver(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error {
		return ss.exec(ctx, slowLimit, "stop the receiver", ss.version.words().stopReplica+" IO_THREAD")
	})
}

// StopReplica stops both threads of all channels.
func (s *Server) StopReplica(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error { return ss.stopReplica(ctx) })
}

// OpenToWriters ends read_only, and super_read_only with it. Where semiSync is given, as Duties has
// it, the source's side is turned on before; in one session, which a restart would end, and after
// may has agreed, whose word is then for no later start.
func (s *Server) OpenToWriters(ctx context.Context, semiSync map[string]string, may func() error) error {
	return s.with(ctx, func(ss *session) error {
		if semiSync != nil {
			if err := ss.awaitAcknowledgements(ctx, semiSync); err != nil {
				return err
			}
		}
		if err := may(); err != nil {
			return err
		}
		return ss.exec(ctx, closeLimit, "end read_only", "SET GLOBAL read_only = OFF")
	})
}

// The sides of semi-sync, by the names that MySQL has for their variables since 8.0.26.
const (
	sourceSide  = "rpl_semi_sync_source_"
	replicaSide = "rpl_semi_sync_replica_"
)

// waitsBy are the settings of the source's side that say what an acknowledged commit is worth.
// With wait_point AFTER_COMMIT, MariaDB's default, others may read a row that a failover then loses.
var waitsBy = []string{"timeout", "wait_for_replica_count", "wait_no_replica", "wait_point"}

var oldNames = strings.NewReplacer("master", "source", "slave", "replica")

func todaysName(variable string) string { return oldNames.Replace(strings.ToLower(variable)) }

// semiSync are the variables that the server has, by today's names.
type semiSync map[string]Setting

func (ss *session) semiSync(ctx context.Context) (semiSync, error) {
	rows, err := ss.query(ctx, "read semi-sync", `SHOW GLOBAL VARIABLES LIKE 'rpl\\_semi\\_sync\\_%'`)
	out := semiSync{}
	for _, r := range rows {
		out[todaysName(r.text("Variable_name"))] = Setting{r.text("Variable_name"), r.text("Value")}
	}
	return out, errors.Join(err, rows.err())
}

// set gives a variable a value, where the server has it with another.
func (v semiSync) set(ctx context.Context, ss *session, name, value string) (changed bool, err error) {
	is, has := v[name]
	if !has || is.Value == value {
		return false, nil
	}
	return true, ss.set(ctx, Setting{is.Name, value})
}

func (ss *session) semiSyncDuties(ctx context.Context, d *watchdog.Duties) error {
	v, err := ss.semiSync(ctx)
	d.Awaits, d.Acknowledges = v[sourceSide+"enabled"].Name != "", v[replicaSide+"enabled"].Name != ""
	if d.Acknowledging = isYes(v[replicaSide+"enabled"].Value); !isYes(v[sourceSide+"enabled"].Value) {
		return err
	}
	d.SemiSync = map[string]string{}
	for _, name := range waitsBy {
		if is, has := v[sourceSide+name]; has {
			d.SemiSync[name] = is.Value
		}
	}
	return err
}

func (ss *session) awaitAcknowledgements(ctx context.Context, settings map[string]string) error {
	v, err := ss.semiSync(ctx)
	for _, name := range waitsBy {
		if value, given := settings[name]; given && err == nil {
			_, err = v.set(ctx, ss, sourceSide+name, value)
		}
	}
	if err == nil {
		_, err = v.set(ctx, ss, sourceSide+"enabled", "ON")
	}
	return err
}

// Acknowledge turns the source's side of a closed server off, for which its applier would wait, and
// the replica's on, which counts from the receiver's next start: anew says that it was off.
func (s *Server) Acknowledge(ctx context.Context) (anew bool, err error) {
	return in(ctx, s, func(ss *session) (bool, error) {
		v, err := ss.semiSync(ctx)
		if err == nil { // else clients whose commits wait would be told that a replica has them
			err = ss.mustBeReplica(ctx)
		}
		if err == nil {
			_, err = v.set(ctx, ss, sourceSide+"enabled", "OFF")
		}
		if err != nil {
			return false, err
		}
		return v.set(ctx, ss, replicaSide+"enabled", "ON")
	})
}

// toolAccounts and toolSchemas are how the names begin that the manuals of failover tools give theirs.
var (
	toolAccounts = []string{"orchestrator", "orc_", "maxscale", "repman", "replication-manager", "replication_manager", "xenon"}
	toolSchemas  = []string{"orchestrator", "_pseudo_gtid_", "replication_manager_schema"}
)

// ToolMarks are signs that another tool may promote servers here: accounts that are connected, and schemas.
func (s *Server) ToolMarks(ctx context.Context) ([]string, error) {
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
		err = errors.Join(look("account", "SELECT DISTINCT USER AS name FROM "+ss.version.words().sessions+" "+clients, toolAccounts),
			look("schema", "SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA", toolSchemas))
		return marks, err
	})
}
