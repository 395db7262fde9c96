package rebuild

import (
	"context"

	"resilver/healing/archive"
	"resilver/healing/binlog"
	"resilver/healing/gtids"
	"resilver/healing/journal"
	"resilver/watchdog"
)

// spareFound leaves behind what the guards found to be without data. The numbers
// of these transactions are not given again.
func (r *Rebuild) spareFound(ctx context.Context, f watchdog.Facts, sets gtids.Sets) error {
	if !f.Strays.Spared() || f.Strays.GTIDs == r.j.Spared.GTIDs {
		return nil
	}
	return r.leaveBehind(ctx, r.trailOf(f.Self, *f.Primary, sets), f.Strays.GTIDs, f.Strays.What)
}

// stillSpared forgets them where the logs were reset since: then their numbers
// may be those of others.
func (r *Rebuild) stillSpared() error {
	if r.j.Spared.Log == "" || r.binaryLogs().GoesOn(r.j.Spared.Log) {
		return nil
	}
	return r.note(func(j *journal.Journal) { j.Spared = journal.Spared{} })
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
	all, err := t.Sets.GTIDUnion(ctx, r.j.Spared.GTIDs, set)
	if err != nil {
		return err
	}
	newest := ""
	if t.Self.LogBin {
		if newest, err = r.binaryLogs().Newest(); err != nil {
			return err
		}
	}
	r.log.Info("transactions that exist only here hold no data, and stay in the old datadir", "gtids", set, "what", watchdog.Few(what))
	return r.note(func(j *journal.Journal) { j.Spared = journal.Spared{GTIDs: all, Log: newest} })
}

func (r *Rebuild) binaryLogs() binlog.Logs {
	return binlog.LogsOf(r.place.Live.Path, r.j.Paths, "log_bin", false)
}

// find finds the transactions of set, beside those that are dealt with.
func (r *Rebuild) find(ctx context.Context, t archive.Trail, set string) (*archive.Found, error) {
	kept, err := t.Sets.GTIDUnion(ctx, r.j.Archived.GTIDs, r.j.Spared.GTIDs)
	if err != nil {
		return nil, err
	}
	return t.Find(ctx, set, kept)
}
