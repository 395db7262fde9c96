package rebuild

import (
	"context"

	"resilver/healing/archive"
	"resilver/healing/binlog"
	"resilver/healing/gtids"
	"resilver/watchdog"
)

// spared are transactions that only this node has and that change neither rows
// nor definitions: the copy does without them. They are these for as long as the
// binary logs are not reset.
type spared struct {
	gtids string
	log   string // the newest binary log when they were looked into
}

// spareFound leaves behind what the guards found to be without data. The numbers
// of these transactions are not given again.
func (r *Rebuild) spareFound(ctx context.Context, f watchdog.Facts, sets gtids.Sets) error {
	if !f.Strays.Spared() || f.Strays.GTIDs == r.spared.gtids {
		return nil
	}
	return r.leaveBehind(ctx, r.trailOf(f.Self, *f.Primary, sets), f.Strays.GTIDs, f.Strays.What)
}

// stillSpared forgets them where the logs were reset since: then their numbers
// may be those of others.
func (r *Rebuild) stillSpared() {
	if r.spared.log != "" && !r.binaryLogs().GoesOn(r.spared.log) {
		r.spared = spared{}
	}
}

// spare looks into what came in since preflight, and says whether that is
// without data, too. What cannot be found out is not; who archives says why.
func (r *Rebuild) spare(ctx context.Context, t archive.Trail, set string) (bool, error) {
	found, err := r.find(ctx, t, set)
	if err != nil {
		r.log.Warn("what only this node has was not looked into", "gtids", set, "error", err)
		return false, nil
	}
	d, err := found.Effects(ctx)
	if err != nil || !d.Harmless {
		r.log.Warn("data that exist only here", "gtids", set, "what", watchdog.Few(d.What), "error", err)
		return false, nil
	}
	return true, r.leaveBehind(ctx, t, set, d.What)
}

func (r *Rebuild) leaveBehind(ctx context.Context, t archive.Trail, set string, what []string) error {
	if err := r.identityAfter(set, t); err != nil {
		return err
	}
	all, err := t.Sets.GTIDUnion(ctx, r.spared.gtids, set)
	if err != nil {
		return err
	}
	newest := ""
	if t.Self.LogBin {
		if newest, err = r.binaryLogs().Newest(); err != nil {
			return err
		}
	}
	r.spared = spared{all, newest}
	r.log.Info("transactions that exist only here hold no data, and stay in the old datadir", "gtids", set, "what", watchdog.Few(what))
	return nil
}

func (r *Rebuild) binaryLogs() binlog.Logs {
	return binlog.LogsOf(r.place.Live.Path, r.paths, "log_bin", false)
}

// find finds the transactions of set, beside those that are dealt with.
func (r *Rebuild) find(ctx context.Context, t archive.Trail, set string) (*archive.Found, error) {
	kept, err := t.Sets.GTIDUnion(ctx, r.archived.GTIDs, r.spared.gtids)
	if err != nil {
		return nil, err
	}
	return t.Find(ctx, set, kept)
}
