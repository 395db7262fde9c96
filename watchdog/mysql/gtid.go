package mysql

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/gtidset"
)

// Executed is the set of all transactions this server has applied.
func (s *Server) Executed(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) { return ss.version.executedGTIDs(ctx, ss) })
}

// SetGTIDExecuted makes set the executed set of a private server, and its purged
// set: its binary logs go. An empty set is refused.
func (s *Server) SetGTIDExecuted(ctx context.Context, set string) error {
	_, err := inSandboxSession(ctx, s, "restore gtids", func(ss *session) (struct{}, error) { return struct{}{}, ss.setGTIDExecuted(ctx, set) })
	return err
}

func (ss *session) setGTIDExecuted(ctx context.Context, set string) error {
	if set = oneLine(set); set == "" {
		return errors.New("restore gtids: the set is empty")
	}
	if err := ss.version.validateGTIDSet(set); err != nil { // a malformed set must not cost the logs
		return fmt.Errorf("restore gtids: %w", err)
	}
	set, err := ss.version.setExecutedGTIDs(ctx, ss, set)
	if err != nil {
		return err
	}
	now, err := ss.version.executedGTIDs(ctx, ss)
	if err != nil {
		return err
	}
	same, err := gtidset.Equal(now, set)
	if err == nil && !same {
		err = errors.New("restore gtids: the executed set differs from the requested one")
	}
	return err
}

// requireSandbox refuses a server that listens on the network.
func (ss *session) requireSandbox(ctx context.Context) error {
	r, err := ss.one(ctx, "read skip_networking", "SELECT @@GLOBAL.skip_networking AS answer")
	if err != nil {
		return err
	}
	if !r.yes("answer") {
		return ErrNotSandbox
	}
	return nil
}

// queryScalar runs a query of one row with one column "answer".
func (ss *session) queryScalar(ctx context.Context, what, text string, args ...any) (string, error) {
	r, err := ss.one(ctx, what, text, args...)
	if err != nil {
		return "", err
	}
	if r.null("answer") {
		return "", fmt.Errorf("%s: the server returned NULL", what)
	}
	return r.gtids("answer"), r.err()
}
