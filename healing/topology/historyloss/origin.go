package historyloss

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

// maxOriginBackoff caps the doubling delay between inconclusive origin checks. An answer may come with
// the primary's next write, after an upgrade of its sidecar, or never.
const maxOriginBackoff = time.Hour

// errNoPrimaryTransaction means that a primary whose binary logs were just reset has reused no GTID yet.
var errNoPrimaryTransaction = errors.New("the primary's binary logs contain no transaction that originated on it yet")

// errNothingToCompare is normal right after a rebuild. The check is repeated later.
var errNothingToCompare = errors.New("this node's binary logs contain no transaction from the primary yet")

// historyScope identifies what an origin check compared: this node's data and one history of the primary.
type historyScope struct {
	dataID     string
	serverUUID string // of the primary
	binlog     string // the primary's newest binary log
}

// stillValidFor reports whether an earlier check for reused GTIDs is still valid. s describes the nodes at that check,
// and the parameter current describes them now. The check is invalid if this node's data or the primary has changed. It
// is also invalid if the primary's binary logs were reset, or are known for the first time.
func (s historyScope) stillValidFor(current historyScope) bool {
	if s.dataID != current.dataID || s.serverUUID != current.serverUUID {
		return false
	}
	binlogNewlyKnown := s.binlog == "" && current.binlog != ""
	return !binlogNewlyKnown && !binlog.WasReset(s.binlog, current.binlog)
}

// detectReusedGTIDs checks whether the primary has given old GTIDs to new transactions. If so, it returns a description
// of the lost history, and otherwise nil. The periodic comparison of GTID sets misses such a reuse if this sidecar was
// down or just starting. The check runs once for each primary, and again after each reset of the primary's binary logs.
// An inconclusive check returns nil and is repeated later, because the binary logs may merely have been purged.
func (d *Detector) detectReusedGTIDs(ctx context.Context, primary state.NodeView, local mysqld.LastSeen) *model.HistoryLoss {
	if primary.Node == d.opts.Node {
		return nil
	}

	scope := historyScope{dataID: d.state.DataID, serverUUID: primary.ServerUUID, binlog: primary.Log}
	if !d.originScope.stillValidFor(scope) {
		d.originVerified = false
		d.originBackoff = compareInterval
		d.originRetryAt = time.Time{}
	}
	d.originScope = scope

	if d.originVerified || time.Now().Before(d.originRetryAt) {
		return nil
	}
	d.originRetryAt = time.Now().Add(d.originBackoff)
	d.originBackoff = min(2*d.originBackoff, maxOriginBackoff)

	same, err := d.sameOrigin(ctx, primary, local)
	if err != nil {
		d.opts.Logger.Debug("cannot determine whether this node's transaction history matches the primary's", "error", err)
		return nil
	}
	d.originVerified = same
	if same {
		return nil
	}

	return &model.HistoryLoss{
		Primary:     primary.Node,
		Description: reusedGTIDsMessage(primary.Node),
		Since:       state.StampOf(time.Now()),
	}
}

// sameOrigin reports whether a GTID names the same transaction on this node and on the primary. It takes the oldest
// GTID written by the primary that is in both nodes' binary logs, and compares the timestamps, and if necessary the
// content. It also returns true if this node's logs are unsuitable for that. With an error, the result means nothing.
func (d *Detector) sameOrigin(ctx context.Context, primary state.NodeView, local mysqld.LastSeen) (bool, error) {
	logs := binlog.LogsOf(local.Datadir, local.Paths, "log_bin", false).Through(d.opts.Binlogs)
	if logs.Basename == "" {
		return true, nil // this node writes no binary logs
	}
	if src := local.Observation.Source(); src != nil && src.Filters != "" {
		return true, nil // a replication filter may drop the first event of a transaction
	}

	ours, err := logs.FirstOfServer(ctx, func(gtid string) bool { return state.LastGTIDsOf(gtid, primary.ServerUUID) != "" })
	if err != nil {
		return false, err
	}
	if ours.GTID == "" {
		return false, errNothingToCompare
	}

	theirs, err := d.opts.Origin(ctx, primary.Node, ours.GTID)
	if err != nil {
		return true, err
	}
	if theirs.GTID == "" {
		return true, errNoPrimaryTransaction
	}
	if theirs.GTID != ours.GTID {
		// The primary's binary logs start later, so it answered with its oldest transaction.
		ours, err = logs.Origin(ctx, theirs.GTID)
		if err != nil || ours.GTID != theirs.GTID {
			return true, err
		}
	}

	if ours.At != theirs.At {
		return false, nil
	}
	if theirs.Digest == "" {
		return true, nil
	}

	// The timestamps are equal, but the primary's logs began in that same second, so compare the content.
	digest, err := logs.Digest(ctx, ours.GTID)
	return !rowlog.DigestsDiffer(digest, theirs.Digest), err
}

func reusedGTIDsMessage(primary string) string {
	return fmt.Sprintf("%s's binary logs were reset, and it is reusing the GTIDs of earlier transactions", primary)
}
