package mysql

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// validateGTIDSet refuses a malformed or truncated set. The server would read a UUID without a number as the empty set
// (seen on 9.7), which is a subset of every set.
func (mySQL) validateGTIDSet(set string) error {
	if set != "" && !gtidset.ValidMySQL(set) {
		return fmt.Errorf("%q is not a gtid set", set)
	}
	return nil
}

func (mySQL) executedGTIDs(ctx context.Context, ss *session) (string, error) {
	return ss.queryScalar(ctx, "read gtid_executed", "SELECT @@GLOBAL.gtid_executed AS answer")
}

// setExecutedGTIDs deletes the binary logs, and replaces the server's executed and purged GTIDs with the given set. It
// returns the expected new value of gtid_executed, for the caller to verify. On MySQL that is the given set itself.
func (d mySQL) setExecutedGTIDs(ctx context.Context, ss *session, set string) (string, error) {
	if err := ss.exec(ctx, slowTimeout, "reset binary logs and gtids", d.firstSupported("RESET BINARY LOGS AND GTIDS", "RESET MASTER")); err != nil {
		return "", err
	}
	return set, ss.exec(ctx, slowTimeout, "set gtid_purged", "SET GLOBAL gtid_purged = ?", set)
}

// observePending stores the GTIDs of the commits that wait for a semi-sync acknowledgement in obs.SemiSync.Pending. It
// does nothing if no commit waits. A waiting commit is listed in gtid_owned, and moves to gtid_executed when it ends.
// That may happen during the probe, so gtid_executed is read again after gtid_owned. Pending therefore also includes
// the commits that have ended since obs.Executed was read.
func (mySQL) observePending(ctx context.Context, ss *session, obs *state.Observation) error {
	if !obs.SemiSync.On || obs.SemiSync.Waiting == 0 {
		return nil
	}
	owned, err := ss.gtidOwned(ctx)
	if err != nil {
		return err
	}
	obs.SemiSync.Pending, err = ss.queryScalar(ctx, "read the GTIDs of waiting commits",
		"SELECT GTID_SUBTRACT(CONCAT_WS(',', @@GLOBAL.gtid_executed, ?), ?) AS answer", ownedGTIDsOf(obs.ServerUUID, owned), obs.Executed)
	return err
}

// gtidOwned reads gtid_owned, which lists the GTIDs of the transactions in progress. It inserts the commas that MySQL
// omits between the entries of different server UUIDs.
func (ss *session) gtidOwned(ctx context.Context) (string, error) {
	owned, err := ss.queryScalar(ctx, "read gtid_owned", "SELECT @@GLOBAL.gtid_owned AS answer")
	return separateUUIDs(owned), err
}

var ownerUUID = regexp.MustCompile(`,?\s*([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})`)

// separateUUIDs inserts the commas that are missing between the entries of a gtid_owned value. MySQL prints each
// entry's UUID directly after the session id that ends the previous entry.
func separateUUIDs(owned string) string {
	return strings.TrimPrefix(ownerUUID.ReplaceAllString(owned, ",$1"), ",")
}

// ownerThread follows each number in gtid_owned, as in "uuid:7#41:8#42".
var ownerThread = regexp.MustCompile(`#\d+`)

// ownedGTIDsOf returns the GTIDs with the given server UUID in a value of gtid_owned, as a GTID set. It leaves out
// other UUIDs: they belong to appliers or to sessions that have set gtid_next, and those transactions may still be
// rolled back.
func ownedGTIDsOf(uuid, owned string) string {
	var own []string
	for part := range strings.SplitSeq(ownerThread.ReplaceAllString(owned, ""), ",") {
		part = strings.TrimSpace(part)
		if strings.HasPrefix(part, uuid+":") {
			own = append(own, part)
		}
	}
	return strings.Join(own, ",")
}
