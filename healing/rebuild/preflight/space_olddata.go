package preflight

import (
	"io/fs"
	"time"

	"resilver/healing/node/datadir"
	"resilver/watchdog/policy"
)

// measureTimeout is how long old data are measured at most, once each: they do not
// change any more, and "more than" says enough.
const measureTimeout = 2 * time.Second

// cachedDiskUsage is what a directory of old data takes.
type cachedDiskUsage struct {
	bytes    int64
	complete bool
}

// listOldDatadirs names the old data on the file system that lacks room for the copy.
func (g *factCollector) listOldDatadirs(device uint64) {
	all, err := g.area.Quarantined()
	if err != nil {
		g.checker.Logger.Warn("cannot list old datadirs", "error", err)
		return
	}
	for _, k := range all {
		for _, ref := range append([]datadir.Ref{k.Ref}, k.ExternalQuarantines...) {
			// A shelf's device may have another number since a reboot.
			now, err := datadir.RefOf(ref.Path)
			if err != nil || now.Ino != ref.Ino || now.Dev != device {
				continue
			}
			if t, known := g.checker.measureOnce(now); known {
				g.facts.OldDatadirs = append(g.facts.OldDatadirs, policy.OldDatadir{Path: ref.Path, Since: k.Since, Bytes: t.bytes, SizeIncomplete: !t.complete, UniqueDataReason: k.UniqueDataReason()})
			}
		}
	}
}

// measureOnce measures a directory once.
func (s *Checker) measureOnce(ref datadir.Ref) (cachedDiskUsage, bool) {
	s.mu.Lock()
	t, known := s.diskUsage[ref]
	s.mu.Unlock()
	if known {
		return t, true
	}
	bytes, all, err := datadir.EstimateDiskUsage(ref, time.Now().Add(measureTimeout))
	if err != nil {
		s.Logger.Warn("cannot measure the size of an old datadir", "path", ref.Path, "error", err)
		return t, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.diskUsage == nil {
		s.diskUsage = map[datadir.Ref]cachedDiskUsage{}
	}
	s.diskUsage[ref] = cachedDiskUsage{bytes, all}
	return s.diskUsage[ref], true
}

// redoBytes is what the redo log in a datadir takes: the copy gets one as large
// when it starts, whatever the donor's is. One elsewhere has its own room.
func redoBytes(dir fs.FS) (sum int64) {
	for _, pattern := range []string{"ib_logfile*", "#innodb_redo/*"} {
		names, _ := fs.Glob(dir, pattern) // an unreadable one has none to count
		for _, name := range names {
			if info, err := fs.Stat(dir, name); err == nil && info.Mode().IsRegular() {
				sum += info.Size()
			}
		}
	}
	return sum
}
