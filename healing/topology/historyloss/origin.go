package historyloss

import (
	"cmp"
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

// historyScope is what was compared: these data with the history that a primary had then.
type historyScope struct {
	dataID, serverUUID string
	binlog             string // the primary's newest log
}

// covers says that nothing has begun anew since.
func (p historyScope) covers(now historyScope) bool {
	return p.dataID == now.dataID && p.serverUUID == now.serverUUID && (p.binlog != "" || now.binlog == "") && !binlog.WasReset(p.binlog, now.binlog)
}

// The pause before a question is asked again that had no answer, each twice as long: the
// primary may be about to write, or its sidecar to be upgraded, or it may never tell.
const maxOriginBackoff = time.Hour

// detectReusedGTIDs finds numbers that a primary has given again before anybody could see it:
// while no sidecar ran here, or in the first moment of one. Once for each primary, and each
// time that its logs begin anew, both say when the oldest transaction was made that this
// node has of it. What cannot be told is no difference: logs go back only so far.
func (w *Detector) detectReusedGTIDs(ctx context.Context, n state.NodeView, last mysqld.LastSeen) *model.HistoryLoss {
	now := historyScope{w.state.DataID, n.ServerUUID, n.Log}
	if n.Node == w.opts.Node {
		return nil
	}
	if !w.originScope.covers(now) {
		w.originVerified, w.originBackoff, w.originRetryAt = false, compareInterval, time.Time{}
	}
	w.originScope = now
	if w.originVerified || time.Now().Before(w.originRetryAt) {
		return nil
	}
	w.originRetryAt, w.originBackoff = time.Now().Add(w.originBackoff), min(2*w.originBackoff, maxOriginBackoff)
	same, err := w.sameOrigin(ctx, n, last)
	if err != nil {
		w.opts.Logger.Debug("cannot determine whether this node's transaction history matches the primary's", "error", err)
		return nil
	}
	if w.originVerified = same; same {
		return nil
	}
	return &model.HistoryLoss{Primary: n.Node, Description: reusedGTIDsMessage(n.Node), Since: state.StampOf(time.Now())}
}

// errNoPrimaryTransaction: a primary whose logs were just reset has given no number again so far.
var errNoPrimaryTransaction = errors.New("the primary's binary logs contain no transaction that originated on it yet")

// errNothingToCompare is the normal case right after a rebuild. The comparison is repeated later.
var errNothingToCompare = errors.New("this node's binary logs contain no transaction from the primary yet")

// sameOrigin says that a transaction that both have was made at one time.
func (w *Detector) sameOrigin(ctx context.Context, n state.NodeView, last mysqld.LastSeen) (bool, error) {
	logs, src := binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false), last.Observation.Source()
	if logs.Basename == "" || src != nil && src.Filters != "" { // none are kept, or the first of a transaction may be left out
		return true, nil
	}
	own, err := logs.First(ctx, func(gtid string) bool { return state.LastGTIDsOf(gtid, n.ServerUUID) != "" })
	if err != nil || own.GTID == "" {
		return false, cmp.Or(err, errNothingToCompare)
	}
	theirs, err := w.opts.Origin(ctx, n.Node, own.GTID)
	if err == nil && theirs.GTID == "" {
		err = errNoPrimaryTransaction
	}
	if err == nil && theirs.GTID != own.GTID { // they go back less far
		own, err = logs.Origin(ctx, theirs.GTID)
	}
	if err != nil || own.GTID != theirs.GTID {
		return true, err
	}
	if own.At != theirs.At || theirs.Digest == "" {
		return own.At == theirs.At, nil
	}
	// The timestamps are equal, but the primary's logs began in that same second.
	digest, err := logs.Digest(ctx, own.GTID)
	return !rowlog.DigestsDiffer(digest, theirs.Digest), err
}

func reusedGTIDsMessage(primary string) string {
	return fmt.Sprintf("%s's binary logs were reset, and it is reusing the GTIDs of earlier transactions", primary)
}
