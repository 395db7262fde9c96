package policy

import (
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/watchdog/model"
)

// OldDatadir is a datadir that a rebuild has quarantined on the file system that is short of space.
type OldDatadir struct {
	Path           string
	Since          time.Time
	Bytes          int64
	SizeIncomplete bool // measuring stopped early, so Bytes is a lower bound
	// UniqueDataReason is why it may hold the only copy of some data; empty if nothing suggests that.
	UniqueDataReason string
	// KeptAsLast means that only quarantine.keep_last keeps it.
	KeptAsLast bool
	// Expires is when resilver removes it if the node stays healthy; zero if that is not planned.
	Expires time.Time
}

// removalGrace is how long the removal of an old datadir may take to begin. After that, something is preventing it.
const removalGrace = 10 * time.Minute

// willExpire reports whether resilver can still be expected to remove the datadir.
func (o OldDatadir) willExpire(now time.Time) bool { return now.Before(o.Expires.Add(removalGrace)) }

// checkDiskSpace requires space for the clone next to the live data. A failure lists the old datadirs that take up
// space.
func (e *evaluator) checkDiskSpace() {
	const id = "disk-space"
	facts := e.in.Facts
	if facts.SpaceErr != "" {
		e.inconclusive(id, facts.SpaceErr)
		return
	}

	available := facts.availableBytes(e.in.RebuildRequest)
	value := size.Text(facts.FreeBytes) + " free" + facts.SpaceAt
	if available != facts.FreeBytes {
		value = size.Text(available) + " free after wiping the datadir"
	}

	for _, old := range facts.OldDatadirs {
		if old.willExpire(e.now) && old.Expires.Before(e.in.PlannedFor) {
			available += old.Bytes
		}
	}

	reason := "not enough free space on " + e.node() + " for a clone next to the datadir: " +
		size.Text(facts.RequiredBytes-available) + " more is needed"
	for _, old := range listedDatadirs(facts.OldDatadirs) {
		reason += "; " + old.describe(e.now)
	}

	guard := e.require(id, available >= facts.RequiredBytes, value, reason)
	guard.Want = "at least " + size.Text(facts.RequiredBytes)
	if guard.Verdict == model.Fail && (!e.in.Kind.ReplacesData() || e.in.provisions() || e.in.WipeFirst) { // do not suggest --wipe-first
		guard.Hint = "free disk space on " + e.node() + " (check the old datadirs with `du`, see docs/files.md)"
	}
	if guard.Verdict == model.Fail && mayFreeEnough(facts.OldDatadirs, facts.RequiredBytes-available) {
		guard.Hint = removeOldDatadirsHint(facts.OldDatadirs, e.node(), e.now)
	}
}

// availableBytes returns the disk space available for the clone. That includes the space that --wipe-first frees,
// unless the clone is staged away from the datadir (f.SpaceAt is set).
func (f *Facts) availableBytes(req RebuildRequest) int64 {
	if req.WipeFirst && f.SpaceAt == "" {
		return f.FreeBytes + f.Wipe.Bytes
	}
	return f.FreeBytes
}

// mayFreeEnough reports whether removing old datadirs may free the needed number of bytes. It counts only the first few
// datadirs, because only those are named to the operator. It is also true if the size of one of them is not fully
// known.
func mayFreeEnough(datadirs []OldDatadir, needed int64) bool {
	sizeIncomplete := false
	for _, old := range listedDatadirs(datadirs) {
		needed -= old.Bytes
		sizeIncomplete = sizeIncomplete || old.SizeIncomplete
	}
	return needed <= 0 || sizeIncomplete
}

func (o OldDatadir) describe(now time.Time) string {
	usage := size.Text(o.Bytes)
	if o.SizeIncomplete {
		usage = "more than " + usage
	}

	text := fmt.Sprintf("old datadir %s, kept for %s, uses %s", o.Path, formatAge(now.Sub(o.Since)), usage)
	if o.UniqueDataReason != "" {
		text += " and may hold the only copy of some data: " + o.UniqueDataReason
	}

	return text
}

// removeOldDatadirsHint says how to remove the old datadirs now, and whether that can be done automatically.
func removeOldDatadirsHint(datadirs []OldDatadir, node string, now time.Time) string {
	var paths []string
	var warnings, automatic string
	for _, old := range listedDatadirs(datadirs) {
		paths = append(paths, old.Path)
		if old.UniqueDataReason != "" {
			warnings += fmt.Sprintf("; check first, because %s may hold the only copy of some data", quote.Shell(old.Path))
		}
		if old.KeptAsLast {
			automatic = fmt.Sprintf(". Or set `quarantine.keep_last: false` in resilver.yaml on %[1]s and run `systemctl restart resilver`: resilver then removes the newest old datadir once %[1]s has been healthy for a day", node)
		} else if old.willExpire(now) {
			automatic = ". Otherwise resilver removes it once " + node + " has been healthy for a day"
		}
	}

	return fmt.Sprintf("run `rm -rf %s` on %s if you do not need to roll back (docs/files.md)%s%s",
		quote.Shell(paths...), node, warnings, automatic)
}

// listedDatadirs returns the first few datadirs, so that a message fits on one line.
func listedDatadirs(datadirs []OldDatadir) []OldDatadir { return datadirs[:min(len(datadirs), 3)] }

// formatAge formats an age in the largest unit of which it has at least two.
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
