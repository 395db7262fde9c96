package mysql

import (
	"context"
	"slices"
	"sync"
	"time"
)

// A connection keeps the global privileges that its account had at login, although SHOW GRANTS shows the current ones.
// An older connection would pass requirePrivilege, and information_schema would still hide objects from it.

// seenGrants remembers the account's grants, and when they were first seen.
type seenGrants struct {
	mu    sync.Mutex
	lines []string
	since time.Time
}

// update records the current lines of SHOW GRANTS, and returns the time since which they are known to be unchanged.
func (g *seenGrants) update(lines []string) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()

	if !slices.Equal(g.lines, lines) {
		g.lines = lines
		g.since = time.Now()
	}
	return g.since
}

// sessionWithCurrentGrants returns a session that has the privileges that SHOW GRANTS shows.
func (s *Server) sessionWithCurrentGrants(ctx context.Context) (*session, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	return s.replaceIfOlderThanGrants(ctx, ss)
}

// sessionForEvents returns ss, or another session if an outdated privilege could hide scheduled events from ss. It
// releases ss unless it returns it. MariaDB's events are read from mysql.event, which hides none.
func (s *Server) sessionForEvents(ctx context.Context, ss *session) (*session, error) {
	if ss.version.flavor == flavorMariaDB {
		return ss, nil
	}
	return s.replaceIfOlderThanGrants(ctx, ss)
}

// replaceIfOlderThanGrants returns ss, or another session if ss may be older than the account's grants. It releases ss
// unless it returns it.
func (s *Server) replaceIfOlderThanGrants(ctx context.Context, ss *session) (*session, error) {
	lines, err := ss.showGrants(ctx)
	if err != nil {
		ss.release()
		return nil, err
	}

	since := s.grants.update(lines)
	for err == nil && ss.connectedAt.Before(since) {
		ss.disconnect()
		ss, err = s.session(ctx)
	}
	return ss, err
}

// inSessionWithCurrentGrants is inSession for a query that calls requirePrivilege.
func inSessionWithCurrentGrants[T any](ctx context.Context, s *Server, query func(ss *session) (T, error)) (T, error) {
	ss, err := s.sessionWithCurrentGrants(ctx)
	if err != nil {
		var zero T
		return zero, err
	}
	defer ss.release()
	return query(ss)
}
