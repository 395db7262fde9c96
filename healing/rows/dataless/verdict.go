package dataless

import (
	"context"
	"errors"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// verdict lists the errant GTIDs that change no data, and is stored in dataless.json. Other nodes skip these GTIDs, so
// the list must be dropped before the server can assign one of them to another transaction, as after a reset of its
// binary logs. The other fields serve to detect that.
type verdict struct {
	model.DatalessGTIDs
	DataID     string             `json:"data"`   // mysqld.LastSeen.DataID
	ServerUUID string             `json:"server"` // server_uuid
	Last       binlog.Fingerprint `json:"last"`   // of the last transaction
	Log        string             `json:"log"`    // the newest binary log at the last check
}

// store replaces the list of errant GTIDs that change no data, in memory and on disk. The list in memory is replaced
// even if the disk is full.
func (t *Tracker) store(v verdict) error {
	return t.verdict.Commit(statedir.NoTimeout, func(stored *verdict) {
		*stored = v

		t.mu.Lock()
		defer t.mu.Unlock()
		t.checkedAt = time.Now()
	})
}

// Current returns this server's errant GTIDs that are known to change no data. It does not query the server, but reads
// a few bytes of the binary logs to check that the GTIDs still name the same transactions. If they do not, or that
// check fails, the result is empty.
func (t *Tracker) Current() model.DatalessGTIDs {
	v := t.verdict.Get()
	if v.GTIDs == "" {
		return model.DatalessGTIDs{}
	}

	last, err := t.opts.LastSeen()
	if err != nil {
		return model.DatalessGTIDs{}
	}
	if applies, err := t.applies(context.Background(), v, &last, nil); err != nil || !applies {
		return model.DatalessGTIDs{}
	}
	return v.DatalessGTIDs
}

func logsOf(last *mysqld.LastSeen) binlog.Logs {
	return binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false)
}

// checkedRecently reports whether the stored list of errant GTIDs that change no data was confirmed to be valid within
// Options.MaxReportAge. Only a confirmation by this sidecar process counts.
func (t *Tracker) checkedRecently() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.checkedAt) < t.opts.MaxReportAge
}

// applies reports whether v.GTIDs still name the same transactions that were found to change no data. That is no longer
// so if the datadir or the server_uuid has changed, or if the binary logs were reset. server is needed only for the
// first check after encrypted logs were purged, and may be nil.
func (t *Tracker) applies(ctx context.Context, v verdict, last *mysqld.LastSeen, server rowlog.Server) (bool, error) {
	logs := logsOf(last)
	checkedRecently := t.checkedRecently()
	if _, err := logs.Newest(); err != nil { // the files are not known, or not readable
		return false, err
	}
	if last.DataID() != v.DataID || last.Observation.ServerUUID != v.ServerUUID || logs.ResetSince(v.Log) {
		return false, nil
	}

	matches, purged, err := logs.Matches(v.Last)
	if !purged {
		return matches, err
	}
	if !checkedRecently && !logs.ContinuesFrom(v.Log) { // the logs may have been reset, refilled and purged since
		return false, nil
	}

	// The file with the transaction v.Last is gone. Either it was purged, or the logs were reset to a higher file
	// number. Only after a purge does the oldest log still list that transaction among its previous GTIDs.
	gtids, err := logs.Purged(ctx)
	if errors.Is(err, rowlog.ErrEncrypted) {
		gtids, err = t.purgedFromEncrypted(ctx, logs.Through(server))
	}
	return err == nil && state.ContainsGTID(gtids, v.Last.GTID), err
}

// purgedGTIDs is the set of all transactions before an encrypted binary log.
type purgedGTIDs struct {
	log   string // see binlog.Logs.OldestUnique
	gtids string
}

// purgedFromEncrypted returns the set of all transactions before the oldest binary log, which is encrypted. It is called
// at each probe, so it asks the server only once for each log.
func (t *Tracker) purgedFromEncrypted(ctx context.Context, logs binlog.Logs) (string, error) {
	oldest, err := logs.OldestUnique()
	if err != nil {
		return "", err
	}
	t.mu.Lock()
	cached := t.purged
	t.mu.Unlock()
	if cached.log == oldest {
		return cached.gtids, nil
	}

	gtids, err := logs.Purged(ctx)
	if err != nil {
		return "", err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.purged = purgedGTIDs{oldest, gtids}
	return gtids, nil
}

// revalidate clears the stored list of errant GTIDs that change no data, if the list is outdated. It is outdated once
// the datadir or the binary logs were replaced, or every cluster member has those GTIDs. Otherwise revalidate records
// the newest binary log, by which a later check detects a reset of the logs.
func (t *Tracker) revalidate(ctx context.Context, obs state.Observation, view state.View) error {
	v := t.verdict.Get()
	if v.GTIDs == "" {
		return nil
	}

	last, err := t.opts.LastSeen()
	if err != nil {
		return err
	}
	newest, err := logsOf(&last).NewestUnique() // read first, so that a reset after the check is still detected later
	if err != nil {
		return err
	}

	applies, err := t.applies(ctx, v, &last, t.opts.Server)
	switch {
	case err != nil:
		return err
	case !applies || obs.ServerUUID != v.ServerUUID:
		t.opts.Logger.Info("cleared the list of errant GTIDs that change no data, because the datadir or the binary logs were replaced", "gtids", v.GTIDs)
		t.compared = comparison{}
		return t.store(verdict{})
	case t.everyMemberHas(ctx, v.GTIDs, view):
		t.compared = comparison{}
		return t.store(verdict{})
	case newest != v.Log:
		v.Log = newest
		return t.store(v)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.checkedAt = time.Now()
	return nil
}

// retireInterval is how often the members are asked whether a verdict is still needed.
const retireInterval = 30 * time.Second

// everyMemberHas reports whether all other cluster members have executed the GTIDs in gtidSet. To limit the requests to
// their sidecars, it checks at most once per retireInterval. Calls in between return false.
func (t *Tracker) everyMemberHas(ctx context.Context, gtidSet string, view state.View) bool {
	if time.Now().Before(t.nextRetire) {
		return false
	}
	t.nextRetire = time.Now().Add(retireInterval)

	members := t.opts.Members()
	for _, name := range members {
		if name == t.opts.Node {
			continue
		}
		// Gossip omits a long GTID set, so an empty one is no evidence.
		if n := view.Nodes[name]; !n.Alive || n.Progress != nil || n.Executed != "" && !state.ContainsGTID(n.Executed, gtidSet) {
			return false
		}

		answer, err := t.peerState(ctx, name)
		if err != nil {
			return false
		}
		if lacks, err := gtidset.Subtract(gtidSet, answer.Observation.Executed); err != nil || lacks != "" {
			return false
		}
	}
	return len(members) > 1
}
