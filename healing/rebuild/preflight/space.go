package preflight

import (
	"fmt"
	"io/fs"
	"os"
	"time"

	"resilver/config/size"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/policy"
)

// checkSpace records how much disk space a clone of the largest donor candidate needs, and how much is free.
func (c *factCollector) checkSpace() { c.checkSpaceFor(c.largestPeerBytes()) }

// largestPeerBytes returns the size of the data on the largest donor candidate, or 0 if none has reported it.
func (c *factCollector) largestPeerBytes() (dataBytes int64) {
	for _, donor := range c.facts.Donors {
		if donor.State != nil {
			dataBytes = max(dataBytes, donor.State.Contents.Bytes)
		}
	}
	return dataBytes
}

// checkSpaceFor records how much disk space it takes to stage that much data, and how much is free. If space is short, it
// also lists the old datadirs on that file system.
func (c *factCollector) checkSpaceFor(dataBytes int64) {
	if c.datadirPath == "" {
		return // checkStaging has recorded the reason
	}
	free, total, err := datadir.FreeSpace(c.datadirPath)
	if err != nil {
		c.facts.SpaceErr = err.Error()
		return
	}

	if dataBytes == 0 {
		c.facts.SpaceErr = "no donor candidate reported its data size"
		return
	}

	// Besides the tables, a rebuild needs space for undo logs (a tenth of the data), for the redo log, and for the
	// datadirs of the temporary mysqld servers that it runs (scratchBytes).
	overhead := dataBytes/10 + redoBytes(os.DirFS(c.datadirPath)) + scratchBytes
	c.facts.DataBytes = dataBytes
	c.facts.FreeBytes = int64(free)
	c.facts.RequiredBytes = dataBytes + overhead + c.checker.MinFree(int64(total))

	tightestDevice := c.area.Live.Dev
	if tightest := c.checkExternalSpace(c.externalSpace); tightest != nil {
		tightestDevice = tightest.Dir.Dev
	}
	if c.facts.SpaceErr == "" && c.facts.FreeBytes < c.facts.RequiredBytes {
		c.listOldDatadirs(tightestDevice)
	}
}

// checkExternalSpace checks the free space for the server's directories outside the datadir. It finds the file system
// that would have the least space left after the clone. If that is the datadir's, it returns nil. Otherwise it stores
// that file system's numbers in c.facts.FreeBytes and c.facts.RequiredBytes, and returns its element of requirements.
func (c *factCollector) checkExternalSpace(requirements []layout.SpaceRequirement) (tightest *layout.SpaceRequirement) {
	for _, requirement := range requirements {
		free, total, err := datadir.FreeSpace(requirement.Dir.Path)
		if err != nil {
			c.facts.SpaceErr = err.Error()
			return nil
		}

		required := c.checker.MinFree(int64(total))
		for _, other := range requirements {
			if other.Dir.Dev == requirement.Dir.Dev && !c.wipeFirst { // --wipe-first deletes as much as the clone needs
				required += other.Bytes
			}
		}

		leastSpare := c.facts.FreeBytes - c.facts.RequiredBytes
		if c.wipeFirst && tightest == nil { // deleting the old data will free more on the datadir's file system
			leastSpare = 0
		}
		if c.facts.SpaceErr == "" && int64(free)-required < leastSpare {
			c.facts.FreeBytes = int64(free)
			c.facts.RequiredBytes = required
			c.facts.SpaceAt = " in " + requirement.Dir.Path
			tightest = &requirement
		}
	}
	return tightest
}

// scratchBytes is the space for the temporary servers. On MySQL 9.7, the template and the scratch datadir take 95 MB
// each.
const scratchBytes = 256 << 20

// measureTimeout limits the time spent on measuring one old datadir. A lower bound on its size is good enough.
const measureTimeout = 2 * time.Second

// cachedDiskUsage is the measured size of a quarantined directory.
type cachedDiskUsage struct {
	bytes    int64
	complete bool // false if the measurement timed out, so that bytes is a lower bound
}

// listOldDatadirs records the directories on a device that earlier rebuilds have moved aside (quarantined), with their
// sizes.
func (c *factCollector) listOldDatadirs(device uint64) {
	quarantined, err := c.area.ListQuarantined()
	if err != nil {
		c.checker.Logger.Warn("cannot list old datadirs", "error", err)
		return
	}

	for i, old := range quarantined {
		removable := i == 0 && !old.Deleting && old.UniqueDataReason() == ""
		var expires time.Time
		if removable && c.checker.NewestExpires != nil {
			expires = c.checker.NewestExpires()
		}

		for _, recorded := range append([]datadir.Ref{old.Ref}, old.ExternalQuarantines...) {
			// ExternalQuarantines hold the old files from outside the datadir. A reboot may have changed their device
			// numbers, so each directory is looked up again.
			current, err := datadir.RefOf(recorded.Path)
			if err != nil || current.Ino != recorded.Ino || current.Dev != device {
				continue
			}
			usage, ok := c.checker.cachedSizeOf(current)
			if !ok {
				continue
			}

			c.facts.OldDatadirs = append(c.facts.OldDatadirs, policy.OldDatadir{
				Path:             recorded.Path,
				Since:            old.Since,
				Bytes:            usage.bytes,
				SizeIncomplete:   !usage.complete,
				UniqueDataReason: old.UniqueDataReason(),
				KeptAsLast:       removable && expires.IsZero(),
				Expires:          expires,
			})
		}
	}
}

// cachedSizeOf returns the disk usage of an old datadir that a rebuild has moved aside, or false on an error. The size
// is cached, because such a directory no longer changes.
func (c *Checker) cachedSizeOf(dir datadir.Ref) (cachedDiskUsage, bool) {
	c.mu.Lock()
	usage, isCached := c.diskUsage[dir]
	c.mu.Unlock()
	if isCached {
		return usage, true
	}

	bytes, complete, err := datadir.EstimateDiskUsage(dir, time.Now().Add(measureTimeout))
	if err != nil {
		c.Logger.Warn("cannot measure the size of an old datadir", "path", dir.Path, "error", err)
		return cachedDiskUsage{}, false
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.diskUsage == nil {
		c.diskUsage = map[datadir.Ref]cachedDiskUsage{}
	}
	c.diskUsage[dir] = cachedDiskUsage{bytes: bytes, complete: complete}
	return c.diskUsage[dir], true
}

// redoBytes returns the total size of the redo log files in a datadir. When mysqld starts on a clone, it creates a redo
// log of this size, regardless of the size on the donor. A redo log outside the datadir is accounted for separately.
func redoBytes(dir fs.FS) (sum int64) {
	for _, pattern := range []string{"ib_logfile*", "#innodb_redo/*"} {
		names, _ := fs.Glob(dir, pattern) // an unreadable directory counts as empty
		for _, name := range names {
			if info, err := fs.Stat(dir, name); err == nil && info.Mode().IsRegular() {
				sum += info.Size()
			}
		}
	}
	return sum
}

// checkMemory checks that there is enough memory for a temporary mysqld next to the live one. A rebuild runs that
// mysqld to receive the clone, or to test that the clone starts. If the two exceed the memory limit, the kernel kills
// one of them, usually the larger.
func (c *factCollector) checkMemory() {
	available, limit, err := sandbox.MemoryAvailable()
	required := sandbox.MemoryRequired(c.facts.Self.Flavor)
	c.facts.Memory = policy.CheckResultOf(describeMemoryShortage(available, limit, required), err)
}

// describeMemoryShortage returns a message if less than the required memory is available under the container's or
// unit's limit. It returns "" if there is enough, or no limit.
func describeMemoryShortage(available, limit, required int64) string {
	if limit == 0 || available >= required {
		return ""
	}
	return fmt.Sprintf("the container or unit has a memory limit of %s with %s left, but a temporary mysqld needs up to %s",
		size.Text(limit), size.Text(available), size.Text(required))
}
