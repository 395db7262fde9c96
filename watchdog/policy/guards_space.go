package policy

import (
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/watchdog/model"
)

// OldData is a directory of data that a rebuild has set aside, and what it
// takes of the file system that lacks room.
type OldData struct {
	Path  string
	Since time.Time
	Bytes int64
	More  bool // it takes more than Bytes: it was not measured to its end
	// Sole is why it may be the only place of some data, empty where nothing
	// speaks for that.
	Sole string
}

// space: the copy has room beside the live data. Where it has not, old data that
// take room are named: the copy would fit, but for them.
func (g *guards) space() {
	const id = "disk-space"
	f := g.in.Facts
	if f.SpaceErr != "" {
		g.unknown(id, f.SpaceErr)
		return
	}
	room := f.room(g.in.Wish)
	value := size.Text(f.Free) + " free" + f.SpaceAt
	if room != f.Free {
		value = size.Text(room) + " free after wiping the datadir"
	}
	why := "not enough free space on " + g.node() + " for a clone next to the datadir: " + size.Text(f.Need-room) + " more is needed"
	for _, old := range few(f.Kept) {
		why += "; " + old.words(g.now)
	}
	guard := g.add(id, room >= f.Need, value, why)
	guard.Want = "at least " + size.Text(f.Need)
	if guard.Verdict == model.Fail && enough(f.Kept, f.Need-room) {
		guard.Cure = cureOfKept(f.Kept, g.node())
	}
}

// enough says that these old data, once they are removed, may leave what is wanted:
// else nobody is told to remove them.
func enough(kept []OldData, wanted int64) bool {
	more := false
	for _, old := range few(kept) {
		wanted -= old.Bytes
		more = more || old.More
	}
	return wanted <= 0 || more
}

func (o OldData) words(now time.Time) string {
	takes := size.Text(o.Bytes)
	if o.More {
		takes = "more than " + takes
	}
	words := fmt.Sprintf("old datadir %s, kept for %s, uses %s", o.Path, ageText(now.Sub(o.Since)), takes)
	if o.Sole != "" {
		words += " and may hold the only copy of some data: " + o.Sole
	}
	return words
}

// cureOfKept names what removes the old data that are in the way, now and the
// next time.
func cureOfKept(kept []OldData, node string) string {
	var paths []string
	sole := ""
	for _, old := range few(kept) {
		paths = append(paths, old.Path)
		if old.Sole != "" {
			sole += fmt.Sprintf("; check first, because %s may hold the only copy of some data", quote.Shell(old.Path))
		}
	}
	return fmt.Sprintf("run `rm -rf %s` on %s if you do not need to roll back (docs/files.md)%s. With `quarantine.keep_last: false`, resilver removes old datadirs once the node has been healthy for a day",
		quote.Shell(paths...), node, sole)
}

// few are the first of many: a line must stay one.
func few(kept []OldData) []OldData { return kept[:min(len(kept), 3)] }

// ageText is an age in the largest unit that says something.
func ageText(d time.Duration) string {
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
