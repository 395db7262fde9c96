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

// wipe asks what only a rebuild that wipes first must know.
func (g *factCollector) wipe() {
	if !g.known() || g.last != nil {
		return
	}
	g.f.Wipe.Login = g.login()
	if g.root == "" {
		g.f.Wipe.Layout = policy.CheckResultOf("", errors.New("see safety check staging-place"))
		return
	}
	state, err := filepath.EvalSymlinks(g.s.StateDir)
	why := ""
	if datadir.Within(state, g.at.Live.Path) {
		why = "state_dir is inside the datadir"
	}
	if err == nil {
		g.f.Wipe.Bytes, err = g.freed()
	}
	g.f.Wipe.Layout = policy.CheckResultOf(why, err)
}

// freed is what the datadir's file system gains by a wipe.
func (g *factCollector) freed() (sum int64, err error) {
	parts, err := layout.ExternalDirs(g.at, g.variables, layout.ChannelOf(g.f.Self))
	if err == nil {
		parts, err = swap.AddTablespaceDirs(g.at, parts, g.scattered, nil)
	}
	if err == nil && !g.at.Inside() {
		sum, err = datadir.DiskUsage(g.at.Live.Ref)
	}
	for _, p := range parts {
		if err == nil && p.Dir.Dev == g.at.Live.Dev {
			var bytes int64
			bytes, err = p.Bytes(datadir.ReclaimableSize)
			sum += bytes
		}
	}
	return sum, err
}

// login wants the login at the source to have succeeded. What guard
// source-account lets pass because it cannot be judged is no here, but for what the
// server itself can try: the step has it do so before anything is closed.
func (g *factCollector) login() policy.CheckResult {
	source, err := g.source()
	if err != nil {
		return policy.CheckResultOf("", err)
	}
	if g.s.OtherNetwork(g.ctx, g.f.Self, g.last != nil) {
		return policy.CheckResultOf("", errors.New("the sidecar cannot test the login: mysqld is in a different network namespace"))
	}
	why, err := g.s.logins.ask(g.ctx, source, true, g.s.Server.TryLogin)
	if errors.Is(err, mysql.ErrLoginUntested) {
		err = nil
	}
	return policy.CheckResultOf(why, err)
}
