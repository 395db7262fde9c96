package preflight

import (
	"errors"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/watchdog/policy"
)

// prove tries out what a rebuild will do with the place: once for a datadir, and
// again as long as it does not work.
func (g *factCollector) prove(p datadir.StagingArea, paths map[string]string) error {
	s := g.s
	if err := p.VerifyMode(); err != nil {
		return err
	}
	live, err := datadir.RefOf(p.Live.Path)
	if err != nil {
		return err
	}
	s.mu.Lock()
	proved := s.proved.Same(live)
	s.mu.Unlock()
	if proved {
		return nil
	}
	if err := p.VerifyExchange(); err != nil {
		return err
	}
	if err := g.tryWrite(p, paths); err != nil {
		return err
	}
	s.mu.Lock()
	s.proved = live
	s.mu.Unlock()
	return nil
}

// deniedFor is how long mysqld's program is not started again after it was denied
// the staging area: each try is a line in the machine's audit log.
const deniedFor = time.Minute

// cachedDenial is the last such answer.
type cachedDenial struct {
	at  time.Time
	err *sandbox.DeniedError
}

// tryWrite: mysqld may write in the staging area, whatever confines it.
func (g *factCollector) tryWrite(p datadir.StagingArea, paths map[string]string) error {
	g.s.mu.Lock()
	last := g.s.denied
	g.s.mu.Unlock()
	if last.err != nil && !g.manual && time.Since(last.at) < deniedFor {
		return last.err
	}
	if err := p.Prepare(); err != nil {
		return err
	}
	program, err := g.program(p.Live.UID, p.Live.GID)
	if err != nil {
		return err
	}
	err = g.s.Machine.TryWrite(g.ctx, sandbox.Options{CommandLine: program, Paths: paths, StagingArea: p.Root, BootTimeout: time.Minute, Logger: g.s.Logger})
	var no *sandbox.DeniedError
	if errors.As(err, &no) {
		g.s.mu.Lock()
		g.s.denied = cachedDenial{time.Now(), no}
		g.s.mu.Unlock()
	}
	return err
}

// place: the proof that the directories can be exchanged.
func (g *factCollector) place() {
	if !g.known() {
		return
	}
	paths, err := g.paths()
	if err == nil {
		err = layout.CheckSupported(g.f.Self.Datadir, paths)
	}
	var p datadir.StagingArea
	if err == nil {
		p, err = datadir.StagingAreaFor(g.f.Self.Datadir, g.s.StagingDir)
	}
	if err == nil {
		err = g.canBring(p, paths)
	}
	var elsewhere []layout.SpaceRequirement
	if err == nil {
		elsewhere, err = g.layout(p, paths)
	}
	if err == nil {
		err = g.prove(p, paths)
	}
	g.f.Staging = obstacle(err)
	if err != nil {
		g.f.SpaceErr = err.Error()
		return
	}
	g.root, g.rooms, g.at, g.variables = p.Live.Path, elsewhere, p, paths
}

// canBring: the copy can get what it must have of the live datadir.
func (g *factCollector) canBring(p datadir.StagingArea, paths map[string]string) error {
	program, err := g.program(p.Live.UID, p.Live.GID)
	if err != nil {
		return err
	}
	belongings, err := PreservedFiles(g.ctx, g.s.Machine, program, p.Live.Path, paths, g.s.Preserve)
	if err != nil {
		return err
	}
	return datadir.CanPreserve(p.Live, belongings)
}

// obstacle tells a place that does not fit from one that could not be judged.
func obstacle(err error) policy.CheckResult {
	var unfit *datadir.LayoutError
	var path *sandbox.PathError
	var denied *sandbox.DeniedError
	switch {
	case errors.As(err, &unfit):
		return policy.CheckResultOf(unfit.Reason, nil)
	case errors.As(err, &path):
		return policy.CheckResultOf(path.Error(), nil)
	case errors.As(err, &denied):
		return policy.CheckResultOf(denied.Error(), nil)
	}
	return policy.CheckResultOf("", err)
}

// layout: what belongs to the data can be exchanged, wherever it lies; and a
// private server can be kept from every path of the live one.
func (g *factCollector) layout(p datadir.StagingArea, paths map[string]string) ([]layout.SpaceRequirement, error) {
	channel := layout.ChannelOf(g.f.Self)
	if _, err := layout.ExternalDirs(p, paths, channel); err != nil {
		return nil, err
	}
	own, err := g.ownScattered()
	if err != nil {
		return nil, err
	}
	files, err := swap.AddTablespaceDirs(p, nil, own, nil)
	if err != nil {
		return nil, err
	}
	g.scattered = own
	if err := sandbox.CheckIsolation(paths); err != nil {
		return nil, err
	}
	rooms, err := layout.SpaceRequirements(p, paths, channel)
	for _, o := range files {
		if err == nil {
			rooms, err = layout.AddSpaceRequirement(rooms, p, o)
		}
	}
	return rooms, err
}

// paths are the variables that name places on disk.
func (g *factCollector) paths() (map[string]string, error) {
	if g.last != nil {
		return g.last.Paths, nil
	}
	return g.s.Server.Paths(g.ctx)
}
