package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// This file has a server become the primary, and cease to be.

// PrimarySettings reads what the server does as the primary, or could.
func (s *Server) PrimarySettings(ctx context.Context) (model.PrimarySettings, error) {
	return in(ctx, s, func(ss *session) (d model.PrimarySettings, err error) {
		if err = errors.Join(ss.semiSyncDuties(ctx, &d), ss.eventDuties(ctx, &d)); err != nil || ss.version.flavor != flavorMariaDB {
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
			if err := ss.awaitAcknowledgements(ctx, semiSync); err != nil {
				return err
			}
		}
		if err := may(); err != nil {
			return err
		}
		return ss.exec(ctx, closeLimit, "turn off read_only", "SET GLOBAL read_only = OFF")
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
		err = errors.Join(look("account", "SELECT DISTINCT USER AS name FROM "+ss.version.words().sessions+" "+clients, toolAccounts),
			look("schema", "SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA", toolSchemas))
		return marks, err
	})
}
