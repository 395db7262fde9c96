package preflight

import (
	"errors"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/swap"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
)

// checkWipe runs the additional checks for --wipe-first, which deletes this node's data before the clone. The
// replication login must work, and resilver's state directory must be outside the datadir. It also records how much
// space the wipe would free.
func (c *factCollector) checkWipe() {
	if !c.isServerKnown() || c.isDown() {
		return
	}

	c.facts.Wipe.Login = c.verifySourceLogin()
	if c.datadirPath == "" {
		c.facts.Wipe.Layout = policy.CheckResultOf("", errors.New("see safety check staging-place"))
		return
	}

	stateDir, err := filepath.EvalSymlinks(c.checker.StateDir)
	problem := ""
	if datadir.IsWithin(stateDir, c.area.Live.Path) {
		problem = "state_dir is inside the datadir"
	}
	if err == nil {
		c.facts.Wipe.Bytes, err = c.bytesFreedByWipe()
	}
	c.facts.Wipe.Layout = policy.CheckResultOf(problem, err)
}

// bytesFreedByWipe returns the space that --wipe-first frees on the datadir's file system, by deleting this node's data
// before the clone.
func (c *factCollector) bytesFreedByWipe() (total int64, err error) {
	dirs, err := layout.ExternalDirs(c.area, c.pathVariables, layout.ChannelOf(c.facts.Self))
	if err != nil {
		return 0, err
	}
	dirs, err = swap.AddTablespaceDirs(c.area, dirs, c.externalTablespaces, nil)
	if err != nil {
		return 0, err
	}

	// If the staging area is inside the datadir, the datadir's entries are counted as one of dirs.
	if !c.area.IsInsideDatadir() {
		total, err = datadir.DiskUsage(c.area.Live.Ref)
		if err != nil {
			return total, err
		}
	}

	for _, dir := range dirs {
		if dir.Dir.Dev != c.area.Live.Dev {
			continue
		}
		bytes, err := dir.TotalSize(datadir.ReclaimableSize)
		total += bytes
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// verifySourceLogin tests the replication login, without the cache, before --wipe-first deletes this node's data. An
// inconclusive test does not pass here, although it passes the safety check source-account. A login that only mysqld
// can test does pass, because mysqld will test it before the server is taken offline.
func (c *factCollector) verifySourceLogin() policy.CheckResult {
	source, err := c.sourceConfig()
	if err != nil {
		return policy.CheckResultOf("", err)
	}
	if c.checker.MayBeInOtherNetNamespace(c.ctx, c.facts.Self, c.isDown()) {
		return policy.CheckResultOf("", errors.New("the sidecar cannot test the login: mysqld is in a different network namespace"))
	}

	refusal, err := c.checker.logins.check(c.ctx, source, true, c.checker.Server.TryLogin)
	if errors.Is(err, mysql.ErrLoginUntested) {
		err = nil
	}
	return policy.CheckResultOf(refusal, err)
}
