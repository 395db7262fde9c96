package mysql

import (
	"context"
	"regexp"
	"strings"

	"resilver/watchdog/state"
)

// observePending reads the GTIDs of the commits that wait for a semi-sync acknowledgement. A commit
// moves from gtid_owned to gtid_executed when it ends. gtid_executed is therefore read again after
// gtid_owned, so that a commit that ends during the probe is found in at least one of them.
func (mySQL) observePending(ctx context.Context, ss *session, obs *state.Observation) error {
	if !obs.SemiSync.On || obs.SemiSync.Waiting == 0 {
		return nil
	}
	owned, err := ss.scalar(ctx, "read gtid_owned", "SELECT @@GLOBAL.gtid_owned AS answer")
	if err != nil {
		return err
	}
	obs.SemiSync.Pending, err = ss.scalar(ctx, "read the GTIDs of waiting commits",
		"SELECT GTID_SUBTRACT(CONCAT_WS(',', @@GLOBAL.gtid_executed, ?), ?) AS answer", ownedBy(obs.ServerUUID, owned), obs.Executed)
	return err
}

// ownerThread follows each number in gtid_owned, as in "uuid:7#41:8#42".
var ownerThread = regexp.MustCompile(`#\d+`)

// ownedBy converts gtid_owned to a GTID set with one server's UUID. Other UUIDs belong to appliers or
// to sessions that have set gtid_next, and those transactions may still be rolled back.
func ownedBy(uuid, owned string) string {
	var own []string
	for part := range strings.SplitSeq(ownerThread.ReplaceAllString(owned, ""), ",") {
		if part = strings.TrimSpace(part); strings.HasPrefix(part, uuid+":") {
			own = append(own, part)
		}
	}
	return strings.Join(own, ",")
}
