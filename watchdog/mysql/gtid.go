package mysql

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/gtidset"
)

// ExecutedGTIDs returns the GTID set of all transactions that this server has applied.
func (s *Server) ExecutedGTIDs(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) { return ss.version.executedGTIDs(ctx, ss) })
}

// SetGTIDExecuted deletes the binary logs of a temporary mysqld, and replaces both its executed and its purged GTIDs
// with the given set. It refuses an empty set, and a server that listens on the network.
func (s *Server) SetGTIDExecuted(ctx context.Context, set string) error {
	_, err := inSandboxSession(ctx, s, "restore gtids", func(ss *session) (struct{}, error) {
		return struct{}{}, ss.setGTIDExecuted(ctx, set)
	})
	return err
}

// setGTIDExecuted deletes the binary logs, replaces the executed set, and verifies the result.
func (ss *session) setGTIDExecuted(ctx context.Context, set string) error {
	set = stripWhitespace(set)
	if set == "" {
		return errors.New("restore gtids: the set is empty")
	}
	// Validate first, so that the binary logs are not deleted for a malformed set.
	if err := ss.version.validateGTIDSet(set); err != nil {
		return fmt.Errorf("restore gtids: %w", err)
	}

	want, err := ss.version.setExecutedGTIDs(ctx, ss, set)
	if err != nil {
		return err
	}

	got, err := ss.version.executedGTIDs(ctx, ss)
	if err != nil {
		return err
	}
	equal, err := gtidset.Equal(got, want)
	if err != nil {
		return err
	}
	if !equal {
		return errors.New("restore gtids: the executed set differs from the requested one")
	}
	return nil
}

// requireSandbox returns ErrNotSandbox unless the server is a sandbox, which is a temporary mysqld that resilver has
// started. A sandbox is recognised by skip_networking being on.
func (ss *session) requireSandbox(ctx context.Context) error {
	r, err := ss.queryRow(ctx, "read skip_networking", "SELECT @@GLOBAL.skip_networking AS answer")
	if err != nil {
		return err
	}
	if !r.yes("answer") {
		return ErrNotSandbox
	}
	return nil
}

// queryScalar runs a query that returns one row, and returns the value of its column "answer". It removes all
// whitespace, because the value is often a GTID set, which the server prints with line breaks. NULL is an error.
func (ss *session) queryScalar(ctx context.Context, what, text string, args ...any) (string, error) {
	r, err := ss.queryRow(ctx, what, text, args...)
	if err != nil {
		return "", err
	}
	if r.isNull("answer") {
		return "", fmt.Errorf("%s: the server returned NULL", what)
	}
	return r.gtids("answer"), r.err()
}
