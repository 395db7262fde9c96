package preflight

import (
	"errors"
	"path/filepath"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/swap"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/policy"
	"resilver/watchdog/sys/asuser"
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

	copies, _ := c.checker.Server.SchemaCopies(c.ctx) // after an error, the wipe keeps only the recorded ones
	total, err = bytesFreedInDatadir(c.area.Live.Ref, copies.Names)
	if err != nil {
		return total, err
	}

	for _, dir := range dirs {
		if dir.IsDatadir || dir.Dir.Dev != c.area.Live.Dev {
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

// bytesFreedInDatadir returns the space that a wipe frees in the datadir itself. It keeps the foreign directories, such
// as a staging area, and the named copies of schemas.
func bytesFreedInDatadir(live datadir.Ref, copies []string) (sum int64, err error) {
	err = live.With(func(dir *asuser.Dir) error {
		names, err := dir.Names()
		if err != nil {
			return err
		}
		isKept := func(name string) bool { return slices.Contains(copies, name) || schemadir.IsForeign(dir.Join(name)) }
		sum, err = datadir.TotalSize(dir, slices.DeleteFunc(names, isKept), datadir.ReclaimableSize)
		return err
	})
	return sum, err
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
