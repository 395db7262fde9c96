package mysql

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/state"
)

// GTID sets are opaque outside this package, and of the flavour of the server
// that wrote them. MySQL's are counted by a server; MariaDB has no functions
// for it, so its are counted here (mariadb_gtid.go).

// GTIDSubtract returns what is in a and not in b.
func (s *Server) GTIDSubtract(ctx context.Context, a, b string) (string, error) {
	return s.count(ctx, "subtract gtid sets", a, b, dialect.subtract)
}

// LostGTIDs is what a server has lost of a set that it once had. A domain that
// MariaDB has tidied away (DELETE_DOMAIN_ID) is not lost, while there are others.
func (s *Server) LostGTIDs(ctx context.Context, was, now string) (string, error) {
	return s.count(ctx, "compare a gtid set with its earlier value", was, now, dialect.gone)
}

// GTIDUnion returns what is in a or in b.
func (s *Server) GTIDUnion(ctx context.Context, a, b string) (string, error) {
	return s.count(ctx, "merge gtid sets", a, b, dialect.unite)
}

// count has two sets counted, and refuses what is not a whole one.
func (s *Server) count(ctx context.Context, what, a, b string, by func(d dialect, ctx context.Context, ss *session, a, b string) (string, error)) (string, error) {
	return in(ctx, s, func(ss *session) (string, error) {
		a, b, err := ss.sets(what, a, b)
		if err != nil {
			return "", err
		}
		return by(ss.version, ctx, ss, a, b)
	})
}

// GTIDSubset says that all of a is in b.
func (s *Server) GTIDSubset(ctx context.Context, a, b string) (bool, error) {
	return in(ctx, s, func(ss *session) (bool, error) { return ss.subset(ctx, a, b) })
}

func (ss *session) subset(ctx context.Context, a, b string) (bool, error) {
	a, b, err := ss.sets("compare gtid sets", a, b)
	if err != nil {
		return false, err
	}
	return ss.version.subset(ctx, ss, a, b)
}

// same says that two sets hold the same transactions, however they are written.
func (ss *session) same(ctx context.Context, a, b string) (bool, error) {
	ok, err := ss.subset(ctx, a, b)
	if err != nil || !ok {
		return false, err
	}
	return ss.subset(ctx, b, a)
}

func (ss *session) sets(what, a, b string) (string, string, error) {
	a, b = oneLine(a), oneLine(b)
	for _, set := range []string{a, b} {
		if err := ss.version.wholeSet(set); err != nil {
			return "", "", named(what, err)
		}
	}
	return a, b, nil
}

// ErrantGTIDs is the errant rule: what of set, held by the server with that
// server_id, is not in what primary has, including its commits that wait for
// an acknowledgement. On MySQL it is GTIDSubtract. On
// MariaDB a primary that was itself set up from a copy has nothing of servers
// that wrote only before that, other than the position it started from; see
// gtids.beyond.
func (s *Server) ErrantGTIDs(ctx context.Context, set string, id uint32, primary state.Observation) (string, error) {
	const what = "compare with the primary's gtid set"
	return s.count(ctx, what, set, primary.Logged(), func(d dialect, ctx context.Context, ss *session, set, known string) (string, error) {
		if err := d.wholeSet(primary.Replicated); err != nil {
			return "", named(what, err)
		}
		primary.Executed = known
		return d.beyond(ctx, ss, set, id, primary)
	})
}

// GTIDSetAt is the set of a copy that was taken at position from a server with
// that history (its executed set, read after the copy). MySQL's backups report
// all of it, and position is returned as it is. MariaDB's report only the last
// transaction of each domain; restoring no more would leave the rebuilt server
// without a word of those that other servers wrote before.
func (s *Server) GTIDSetAt(ctx context.Context, position, history string) (string, error) {
	return s.count(ctx, "extend the gtid position of a clone", position, history, dialect.past)
}

// Executed is the set of all transactions this server has applied.
func (s *Server) Executed(ctx context.Context) (string, error) {
	return in(ctx, s, func(ss *session) (string, error) { return ss.version.executed(ctx, ss) })
}

// SetGTIDExecuted makes set the executed set of a private server, and its purged
// set: its binary logs go. An empty set is refused.
func (s *Server) SetGTIDExecuted(ctx context.Context, set string) error {
	_, err := inPrivate(ctx, s, "restore gtids", func(ss *session) (struct{}, error) { return struct{}{}, ss.setGTIDExecuted(ctx, set) })
	return err
}

func (ss *session) setGTIDExecuted(ctx context.Context, set string) error {
	if set = oneLine(set); set == "" {
		return errors.New("restore gtids: the set is empty")
	}
	if err := ss.version.wholeSet(set); err != nil { // a malformed set must not cost the logs
		return fmt.Errorf("restore gtids: %w", err)
	}
	set, err := ss.version.setExecuted(ctx, ss, set)
	if err != nil {
		return err
	}
	now, err := ss.version.executed(ctx, ss)
	if err != nil {
		return err
	}
	same, err := ss.same(ctx, now, set)
	if err == nil && !same {
		err = errors.New("restore gtids: the executed set differs from the requested one")
	}
	return err
}

// mustBePrivate refuses a server that listens on the network.
func (ss *session) mustBePrivate(ctx context.Context) error {
	r, err := ss.one(ctx, "read skip_networking", "SELECT @@GLOBAL.skip_networking AS answer")
	if err != nil {
		return err
	}
	if !r.yes("answer") {
		return ErrNotSandbox
	}
	return nil
}

// scalar runs a query of one row with one column "answer".
func (ss *session) scalar(ctx context.Context, what, text string, args ...any) (string, error) {
	r, err := ss.one(ctx, what, text, args...)
	if err != nil {
		return "", err
	}
	if r.null("answer") {
		return "", fmt.Errorf("%s: the server returned NULL", what)
	}
	return r.gtids("answer"), r.err()
}
