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

// checkWipe asks what only a rebuild that wipes first must know.
func (g *factCollector) checkWipe() {
	if !g.isServerKnown() || g.lastSeen != nil {
		return
	}
	g.facts.Wipe.Login = g.verifySourceLogin()
	if g.datadirPath == "" {
		g.facts.Wipe.Layout = policy.CheckResultOf("", errors.New("see safety check staging-place"))
		return
	}
	state, err := filepath.EvalSymlinks(g.checker.StateDir)
	why := ""
	if datadir.Within(state, g.area.Live.Path) {
		why = "state_dir is inside the datadir"
	}
	if err == nil {
		g.facts.Wipe.Bytes, err = g.bytesFreedByWipe()
	}
	g.facts.Wipe.Layout = policy.CheckResultOf(why, err)
}

// bytesFreedByWipe is what the datadir's file system gains by a wipe.
func (g *factCollector) bytesFreedByWipe() (sum int64, err error) {
	parts, err := layout.ExternalDirs(g.area, g.pathVariables, layout.ChannelOf(g.facts.Self))
	if err == nil {
		parts, err = swap.AddTablespaceDirs(g.area, parts, g.externalTablespaces, nil)
	}
	if err == nil && !g.area.Inside() {
		sum, err = datadir.DiskUsage(g.area.Live.Ref)
	}
	for _, p := range parts {
		if err == nil && p.Dir.Dev == g.area.Live.Dev {
			var bytes int64
			bytes, err = p.Bytes(datadir.ReclaimableSize)
			sum += bytes
		}
	}
	return sum, err
}

// verifySourceLogin wants the login at the source to have succeeded. What guard
// source-account lets pass because it cannot be judged is no here, but for what the
// server itself can try: the step has it do so before anything is closed.
func (g *factCollector) verifySourceLogin() policy.CheckResult {
	source, err := g.sourceConfig()
	if err != nil {
		return policy.CheckResultOf("", err)
	}
	if g.checker.OtherNetwork(g.ctx, g.facts.Self, g.lastSeen != nil) {
		return policy.CheckResultOf("", errors.New("the sidecar cannot test the login: mysqld is in a different network namespace"))
	}
	why, err := g.checker.logins.check(g.ctx, source, true, g.checker.Server.TryLogin)
	if errors.Is(err, mysql.ErrLoginUntested) {
		err = nil
	}
	return policy.CheckResultOf(why, err)
}
