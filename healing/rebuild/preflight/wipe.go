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
func (g *gathering) wipe() {
	if !g.known() || g.last != nil {
		return
	}
	g.f.Wipe.Login = g.login()
	if g.root == "" {
		g.f.Wipe.Layout = policy.AnswerOf("", errors.New("see safety check staging-place"))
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
	g.f.Wipe.Layout = policy.AnswerOf(why, err)
}

// freed is what the datadir's file system gains by a wipe.
func (g *gathering) freed() (sum int64, err error) {
	parts, err := layout.Outside(g.at, g.variables, layout.ChannelOf(g.f.Self))
	if err == nil {
		parts, err = swap.Scatter(g.at, parts, g.scattered, nil)
	}
	if err == nil && !g.at.Inside() {
		sum, err = datadir.Bytes(g.at.Live.Ref)
	}
	for _, p := range parts {
		if err == nil && p.Dir.Dev == g.at.Live.Dev {
			var bytes int64
			bytes, err = p.Bytes(datadir.Freed)
			sum += bytes
		}
	}
	return sum, err
}

// login wants the login at the source to have succeeded. What guard
// source-account lets pass because it cannot be judged is no here, but for what the
// server itself can try: the step has it do so before anything is closed.
func (g *gathering) login() policy.Answer {
	source, err := g.source()
	if err != nil {
		return policy.AnswerOf("", err)
	}
	if g.s.OtherNetwork(g.ctx, g.f.Self, g.last != nil) {
		return policy.AnswerOf("", errors.New("the sidecar cannot test the login: mysqld is in a different network namespace"))
	}
	why, err := g.s.logins.ask(g.ctx, source, true, g.s.Server.TryLogin)
	if errors.Is(err, mysql.ErrUntried) {
		err = nil
	}
	return policy.AnswerOf(why, err)
}
