package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// This file keeps STOP REPLICA from waiting for a source that does not answer.
//
// MariaDB 10.11 and MySQL interrupt the I/O thread's connection attempt with a signal. MariaDB 11.8 no longer does
// (MDEV-32567), and KILL has no effect on it either. STOP SLAVE, and with it a failover, would wait for
// slave_net_timeout, which is 60 s by default. So the sidecar sends a signal in the server's place.

// blockedPoll is how long STOP SLAVE runs before each check for a thread that blocks it.
const blockedPoll = 200 * time.Millisecond

// connectingReceivers selects the kernel's ids of MariaDB's I/O threads that are connecting to their source.
const connectingReceivers = `SELECT TID AS id FROM information_schema.PROCESSLIST
	WHERE USER = 'system user' AND (STATE = 'Connecting to master' OR STATE LIKE 'Reconnecting after %')`

// IsStoppingThreads reports whether a STOP REPLICA of resilver's account is still running. Once it has told a thread to
// stop, neither KILL nor the end of its client undoes that, and the thread is shown as running until it has obeyed.
func (s *Server) IsStoppingThreads(ctx context.Context) (bool, error) {
	return inSession(ctx, s.urgent(), func(ss *session) (bool, error) {
		sessions, err := ss.processList(ctx)
		return slices.ContainsFunc(sessions, func(p processInfo) bool {
			verb, _, _ := strings.Cut(p.query, " ")
			return p.user == s.opts.User && strings.EqualFold(verb, "stop")
		}), err
	})
}

// stopReceiver stops the I/O threads of all channels.
func (ss *session) stopReceiver(ctx context.Context, timeout time.Duration) error {
	return ss.execStop(ctx, timeout, "stop the I/O thread", ss.version.syntax().stopReceiver)
}

// execStop runs a STOP REPLICA statement. On MariaDB 11 and later, that statement would wait for an I/O thread that is
// connecting to its source. So execStop interrupts all such connection attempts while the statement runs. An
// interrupted thread that the statement does not stop simply connects again.
func (ss *session) execStop(ctx context.Context, timeout time.Duration, what, text string, args ...any) error {
	if ss.version.flavor == flavorMariaDB && ss.version.number >= 110000 {
		defer ss.server.keepUnblocking(ctx, ss.server.interruptConnectingReceivers)()
	}
	return ss.exec(ctx, timeout, what, text, args...)
}

// keepUnblocking calls the callback unblock at intervals in the background, until the caller calls the returned
// function. The callback should interrupt a replication thread that keeps a STOP REPLICA waiting. Its failure is only
// logged, because STOP REPLICA then merely takes longer.
func (s *Server) keepUnblocking(ctx context.Context, unblock func(context.Context) error) (done func()) {
	watching, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		warned := false
		for retry.Wait(watching, blockedPoll) == nil {
			if err := unblock(ctx); err != nil && !warned && watching.Err() == nil {
				s.opts.Logger.Warn("cannot interrupt a waiting replication thread; stopping replication may take longer", "error", err)
				warned = true
			}
		}
	})

	return func() {
		cancel()
		watcher.Wait()
	}
}

// interruptConnectingReceivers sends a signal to each I/O thread that is connecting to its source, which aborts that
// attempt.
func (s *Server) interruptConnectingReceivers(ctx context.Context) error {
	return s.urgent().withSession(ctx, func(ss *session) error {
		rows, err := ss.query(ctx, "look for a connecting I/O thread", connectingReceivers)
		for _, r := range rows {
			err = errors.Join(err, proc.InterruptThread(ss.socket.listenerPID, r.int("id")))
		}
		if err != nil {
			return fmt.Errorf("%w; a connecting I/O thread stops within slave_net_timeout; docs/limits.md says how to avoid that wait", err)
		}
		return rows.err()
	})
}
