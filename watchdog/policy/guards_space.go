package policy

import (
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/watchdog/model"
)

// OldDatadir is a directory of data that a rebuild has set aside, and what it
// takes of the file system that lacks room.
type OldDatadir struct {
	Path           string
	Since          time.Time
	Bytes          int64
	SizeIncomplete bool // it takes more than Bytes: it was not measured to its end
	// UniqueDataReason is why it may be the only place of some data, empty where nothing
	// speaks for that.
	UniqueDataReason string
}

// checkDiskSpace: the copy has room beside the live data. Where it has not, old data that
// take room are named: the copy would fit, but for them.
func (g *evaluator) checkDiskSpace() {
	const id = "disk-space"
	f := g.in.Facts
	if f.SpaceErr != "" {
		g.unknown(id, f.SpaceErr)
		return
	}
	room := f.availableBytes(g.in.RebuildRequest)
	value := size.Text(f.FreeBytes) + " free" + f.SpaceAt
	if room != f.FreeBytes {
		value = size.Text(room) + " free after wiping the datadir"
	}
	why := "not enough free space on " + g.node() + " for a clone next to the datadir: " + size.Text(f.RequiredBytes-room) + " more is needed"
	for _, old := range listedDatadirs(f.OldDatadirs) {
		why += "; " + old.describe(g.now)
	}
	guard := g.require(id, room >= f.RequiredBytes, value, why)
	guard.Want = "at least " + size.Text(f.RequiredBytes)
	if guard.Verdict == model.Fail && mayFreeEnough(f.OldDatadirs, f.RequiredBytes-room) {
		guard.Hint = removeOldDatadirsHint(f.OldDatadirs, g.node())
	}
}

// mayFreeEnough says that these old data, once they are removed, may leave what is wanted:
// else nobody is told to remove them.
func mayFreeEnough(kept []OldDatadir, wanted int64) bool {
	more := false
	for _, old := range listedDatadirs(kept) {
		wanted -= old.Bytes
		more = more || old.SizeIncomplete
	}
	return wanted <= 0 || more
}

func (o OldDatadir) describe(now time.Time) string {
	takes := size.Text(o.Bytes)
	if o.SizeIncomplete {
		takes = "more than " + takes
	}
	words := fmt.Sprintf("old datadir %s, kept for %s, uses %s", o.Path, formatAge(now.Sub(o.Since)), takes)
	if o.UniqueDataReason != "" {
		words += " and may hold the only copy of some data: " + o.UniqueDataReason
	}
	return words
}

// removeOldDatadirsHint names what removes the old data that are in the way, now and the
// next time.
func removeOldDatadirsHint(kept []OldDatadir, node string) string {
	var paths []string
	sole := ""
	for _, old := range listedDatadirs(kept) {
		paths = append(paths, old.Path)
		if old.UniqueDataReason != "" {
			sole += fmt.Sprintf("; check first, because %s may hold the only copy of some data", quote.Shell(old.Path))
		}
	}
	return fmt.Sprintf("run `rm -rf %s` on %s if you do not need to roll back (docs/files.md)%s. With `quarantine.keep_last: false`, resilver removes old datadirs once the node has been healthy for a day",
		quote.Shell(paths...), node, sole)
}

// listedDatadirs are the first of many: a line must stay one.
func listedDatadirs(kept []OldDatadir) []OldDatadir { return kept[:min(len(kept), 3)] }

// formatAge is an age in the largest unit that says something.
func formatAge(d time.Duration) string {
	n, unit := int(d.Hours()/24), "days"
	switch {
	case d < 2*time.Minute:
		return "a moment"
	case d < 2*time.Hour:
		n, unit = int(d.Minutes()), "minutes"
	case d < 48*time.Hour:
		n, unit = int(d.Hours()), "hours"
	}
	return fmt.Sprintf("%d %s", n, unit)
}
