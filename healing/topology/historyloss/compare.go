package historyloss

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
)

// compareInterval is how often sets are counted that only grow, as far as can be seen,
// and queryInterval how often the primary is asked whose set is too long for gossip.
const (
	compareInterval = 5 * time.Second
	queryInterval   = 30 * time.Second
)

// compare holds what the primary has now against what is remembered, and
// remembers what it has now where that is no less. Most looks are too soon after
// another one, and judge nothing.
func (w *Detector) compare(ctx context.Context, n state.NodeView, own state.Observation, log string) (found *model.HistoryLoss, judged bool, err error) {
	was, now := w.state.Primary, primaryObservation{Node: n.Node, ServerUUID: n.ServerUUID, Executed: n.Executed, Binlog: n.Log}
	if r := w.opts.Leases.State().Primary; r.Matches(n) {
		now.PrimarySinceMillis = r.Since.UnixMilli()
	}
	if was.PrimarySinceMillis != 0 && now.PrimarySinceMillis > was.PrimarySinceMillis { // another was the primary in between, unseen: this one may have been rebuilt
		was.ServerUUID = "earlier " + was.ServerUUID
	}
	if now.Binlog == "" && was.ServerUUID == now.ServerUUID {
		now.Binlog = was.Binlog // not known just now
	}
	again := was.ServerUUID == now.ServerUUID && binlog.WasReset(was.Binlog, now.Binlog)
	pace := compareInterval
	if now.Executed == "" {
		pace = queryInterval
	}
	switch {
	case was == now && own.Executed == w.state.LocalExecuted && log == w.state.LocalBinlog:
		return nil, true, nil
	case was == now: // the primary is idle, but this node was rebuilt or is catching up
		return nil, true, w.remember(now, own, log)
	case !again && !w.localOutdated(own, log) && time.Since(w.comparedAt) < pace:
		return nil, false, nil
	}
	w.comparedAt = time.Now()
	if now.Executed != "" && !again {
		gone, err := w.opts.Server.LostGTIDs(ctx, was.Executed, now.Executed)
		if err != nil {
			return nil, false, err
		}
		if gone == "" {
			return nil, true, w.remember(now, own, log)
		}
	}
	return w.confirmWithPrimary(ctx, was, now, own, log, again)
}

// localOutdated reports that the remembered GTID set of this node is missing, or may describe the
// data from before a rebuild. Until it is refreshed, holds cannot recognize a reset of the
// primary's logs, so the refresh does not wait for the next regular comparison.
func (w *Detector) localOutdated(own state.Observation, log string) bool {
	return own.Executed != "" && (w.state.LocalExecuted == "" || w.state.LocalBinlog != log || own.StartedAt.Sub(w.localStartedAt).Abs() > time.Second)
}

// confirmWithPrimary has the primary itself confirm what its report says.
func (w *Detector) confirmWithPrimary(ctx context.Context, was, now primaryObservation, own state.Observation, log string, again bool) (found *model.HistoryLoss, judged bool, err error) {
	state, err := w.opts.Peers.State(ctx, now.Node)
	if err != nil {
		return nil, false, err
	}
	is := state.Observation
	if !is.Reachable || is.ServerUUID != now.ServerUUID {
		return nil, false, errors.New("the primary is unreachable or has been replaced")
	}
	now.Executed = is.Executed
	gone, err := w.opts.Server.LostGTIDs(ctx, was.Executed, is.Executed)
	if err == nil && gone == "" && again { // a server that was rebuilt numbers its logs anew, too
		gone, err = w.opts.Server.GTIDSubtract(ctx, was.Executed, is.Purged)
	}
	if err == nil && !again { // a writer of long ago, whom this server never heard of, is no loss
		gone, err = w.opts.Server.ErrantGTIDs(ctx, gone, 0, is)
	}
	holds := false
	if err == nil && gone != "" {
		holds, err = w.holdsLostTransactions(ctx, gone, log, again, own, is)
	}
	if err != nil {
		return nil, false, err
	}
	itself := was.ServerUUID == own.ServerUUID // it was the primary: what only it has is its own, and rejoining keeps it
	if !holds || was.ServerUUID != now.ServerUUID && (w.opts.Policy().ArchivesErrant() || itself) {
		return nil, true, w.remember(now, own, log)
	}
	if was.ServerUUID != now.ServerUUID { // it may still apply what it had received
		if w.differsSince.IsZero() {
			w.differsSince = time.Now()
		}
		if time.Since(w.differsSince) < w.opts.Policy().ErrantConfirm {
			return nil, false, nil
		}
	}
	w.differsSince = time.Time{}
	return newLoss(was, now, again, gone), true, nil
}

// remember takes in what the primary has now.
func (w *Detector) remember(now primaryObservation, own state.Observation, log string) error {
	w.differsSince, w.localStartedAt = time.Time{}, own.StartedAt
	return w.update(func(t *persistentState) { t.Primary, t.LocalExecuted, t.LocalBinlog = now, own.Executed, log })
}

// holdsLostTransactions says that this node has something of what the primary lost, or, where
// its numbers are given again, something from before.
func (w *Detector) holdsLostTransactions(ctx context.Context, gone, log string, again bool, own, primary state.Observation) (bool, error) {
	if primary.ServerUUID == own.ServerUUID {
		return false, nil // the others tell, see told
	}
	executed, err := w.opts.Server.Executed(ctx)
	if err != nil {
		return false, err
	}
	if again {
		anew, err := w.opts.Server.LostGTIDs(ctx, w.state.LocalExecuted, executed)
		return executed != "" && w.state.LocalExecuted != "" && anew == "" && !binlog.WasReset(w.state.LocalBinlog, log), err // or it was begun anew here as well
	}
	for _, src := range own.Sources { // a replica that lags has it still to execute
		if executed, err = w.opts.Server.GTIDUnion(ctx, executed, src.Retrieved); err != nil {
			return false, err
		}
	}
	beyond, err := w.opts.Server.ErrantGTIDs(ctx, executed, own.ServerID, primary)
	if err != nil || beyond == "" {
		return false, err
	}
	for _, pair := range [][2]string{{beyond, gone}, {gone, beyond}} {
		rest, err := w.opts.Server.GTIDSubtract(ctx, pair[0], pair[1])
		if err != nil || rest != pair[0] {
			return err == nil, err
		}
	}
	return false, nil // only what was written here
}

func newLoss(was, now primaryObservation, again bool, gone string) *model.HistoryLoss {
	l := &model.HistoryLoss{Primary: now.Node, GTIDs: gtids.Abbreviate(gone), Since: state.StampOf(time.Now())}
	switch {
	case again:
		l.Description, l.GTIDs = reusedGTIDsMessage(now.Node), ""
	case was.ServerUUID == now.ServerUUID:
		l.Description = fmt.Sprintf("%s lost transactions that it had executed: it was restored from a backup, or lost its latest commits in a crash", now.Node)
	case was.Node == now.Node:
		l.Description = fmt.Sprintf("%s was replaced by a different server instance", now.Node)
	default:
		l.Description = fmt.Sprintf("%s replaced %s as primary before it had all transactions", now.Node, was.Node)
	}
	return l
}
