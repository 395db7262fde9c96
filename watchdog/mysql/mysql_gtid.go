package mysql

import (
	"context"
	"fmt"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// MySQL's GTID sets are compared by a server, never by their text: there are
// tagged ones, and more than one way to write the same set.

func (mySQL) subtract(ctx context.Context, ss *session, a, b string) (string, error) {
	return ss.scalar(ctx, "subtract gtid sets", "SELECT GTID_SUBTRACT(?, ?) AS answer", a, b)
}

// unite: the server has no function for it, but reads "a,b" as the union, and
// subtracting nothing makes it write that as one set.
func (mySQL) unite(ctx context.Context, ss *session, a, b string) (string, error) {
	if a != "" && b != "" {
		a += ","
	}
	return ss.scalar(ctx, "merge gtid sets", "SELECT GTID_SUBTRACT(?, ?) AS answer", a+b, "")
}

func (mySQL) subset(ctx context.Context, ss *session, a, b string) (bool, error) {
	answer, err := ss.scalar(ctx, "compare gtid sets", "SELECT GTID_SUBSET(?, ?) AS answer", a, b)
	if err != nil {
		return false, err
	}
	if answer != "0" && answer != "1" {
		return false, fmt.Errorf("compare gtid sets: the server returned %q", answer)
	}
	return answer == "1", nil
}

func (d mySQL) gone(ctx context.Context, ss *session, was, now string) (string, error) {
	return d.subtract(ctx, ss, was, now)
}

func (d mySQL) beyond(ctx context.Context, ss *session, set string, _ uint32, primary state.Observation) (string, error) {
	return d.subtract(ctx, ss, set, primary.Executed)
}

func (mySQL) past(_ context.Context, _ *session, position, _ string) (string, error) {
	return position, nil
}

// wholeSet refuses a set that was cut off. The server would read a source
// without a number as nothing (seen on 9.7), and nothing is part of any set.
func (mySQL) wholeSet(set string) error {
	if set != "" && !gtidset.ValidMySQL(set) {
		return fmt.Errorf("%q is not a gtid set", set)
	}
	return nil
}

func (mySQL) executed(ctx context.Context, ss *session) (string, error) {
	return ss.scalar(ctx, "read gtid_executed", "SELECT @@GLOBAL.gtid_executed AS answer")
}

func (d mySQL) setExecuted(ctx context.Context, ss *session, set string) (string, error) {
	if err := ss.exec(ctx, slowLimit, "reset binary logs and gtids", d.say("RESET BINARY LOGS AND GTIDS", "RESET MASTER")); err != nil {
		return "", err
	}
	return set, ss.exec(ctx, slowLimit, "set gtid_purged", "SET GLOBAL gtid_purged = ?", set)
}
