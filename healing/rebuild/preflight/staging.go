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

// verifyStagingArea tries out what a rebuild will do with the place: once for a datadir, and
// again as long as it does not work.
func (g *factCollector) verifyStagingArea(p datadir.StagingArea, paths map[string]string) error {
	s := g.checker
	if err := p.VerifyMode(); err != nil {
		return err
	}
	live, err := datadir.RefOf(p.Live.Path)
	if err != nil {
		return err
	}
	s.mu.Lock()
	proved := s.verifiedDatadir.Same(live)
	s.mu.Unlock()
	if proved {
		return nil
	}
	if err := p.VerifyExchange(); err != nil {
		return err
	}
	if err := g.verifyMysqldCanWrite(p, paths); err != nil {
		return err
	}
	s.mu.Lock()
	s.verifiedDatadir = live
	s.mu.Unlock()
	return nil
}

// denialCacheTTL is how long mysqld's program is not started again after it was denied
// the staging area: each try is a line in the machine's audit log.
const denialCacheTTL = time.Minute

// cachedDenial is the last such answer.
type cachedDenial struct {
	at  time.Time
	err *sandbox.DeniedError
}

// verifyMysqldCanWrite: mysqld may write in the staging area, whatever confines it.
func (g *factCollector) verifyMysqldCanWrite(p datadir.StagingArea, paths map[string]string) error {
	g.checker.mu.Lock()
	last := g.checker.writeDenial
	g.checker.mu.Unlock()
	if last.err != nil && !g.manual && time.Since(last.at) < denialCacheTTL {
		return last.err
	}
	if err := p.Prepare(); err != nil {
		return err
	}
	program, err := g.commandLine(p.Live.UID, p.Live.GID)
	if err != nil {
		return err
	}
	err = g.checker.Machine.TryWrite(g.ctx, sandbox.Options{CommandLine: program, Paths: paths, StagingArea: p.Root, BootTimeout: time.Minute, Logger: g.checker.Logger})
	var no *sandbox.DeniedError
	if errors.As(err, &no) {
		g.checker.mu.Lock()
		g.checker.writeDenial = cachedDenial{time.Now(), no}
		g.checker.mu.Unlock()
	}
	return err
}

// checkStaging: the proof that the directories can be exchanged.
func (g *factCollector) checkStaging() {
	if !g.isServerKnown() {
		return
	}
	paths, err := g.readPathVariables()
	if err == nil {
		err = layout.CheckSupported(g.facts.Self.Datadir, paths)
	}
	var p datadir.StagingArea
	if err == nil {
		p, err = datadir.StagingAreaFor(g.facts.Self.Datadir, g.checker.StagingDir)
	}
	if err == nil {
		err = g.checkPreservedFiles(p, paths)
	}
	var elsewhere []layout.SpaceRequirement
	if err == nil {
		elsewhere, err = g.checkLayout(p, paths)
	}
	if err == nil {
		err = g.verifyStagingArea(p, paths)
	}
	g.facts.Staging = stagingResult(err)
	if err != nil {
		g.facts.SpaceErr = err.Error()
		return
	}
	g.datadirPath, g.externalSpace, g.area, g.pathVariables = p.Live.Path, elsewhere, p, paths
}

// checkPreservedFiles: the copy can get what it must have of the live datadir.
func (g *factCollector) checkPreservedFiles(p datadir.StagingArea, paths map[string]string) error {
	program, err := g.commandLine(p.Live.UID, p.Live.GID)
	if err != nil {
		return err
	}
	belongings, err := PreservedFiles(g.ctx, g.checker.Machine, program, p.Live.Path, paths, g.checker.Preserve)
	if err != nil {
		return err
	}
	return datadir.CanPreserve(p.Live, belongings)
}

// stagingResult tells a place that does not fit from one that could not be judged.
func stagingResult(err error) policy.CheckResult {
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

// checkLayout: what belongs to the data can be exchanged, wherever it lies; and a
// private server can be kept from every path of the live one.
func (g *factCollector) checkLayout(p datadir.StagingArea, paths map[string]string) ([]layout.SpaceRequirement, error) {
	channel := layout.ChannelOf(g.facts.Self)
	if _, err := layout.ExternalDirs(p, paths, channel); err != nil {
		return nil, err
	}
	own, err := g.listExternalTablespaces()
	if err != nil {
		return nil, err
	}
	files, err := swap.AddTablespaceDirs(p, nil, own, nil)
	if err != nil {
		return nil, err
	}
	g.externalTablespaces = own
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

// readPathVariables are the variables that name places on disk.
func (g *factCollector) readPathVariables() (map[string]string, error) {
	if g.lastSeen != nil {
		return g.lastSeen.Paths, nil
	}
	return g.checker.Server.Paths(g.ctx)
}
