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
func (g *gathering) prove(p datadir.Place, paths map[string]string) error {
	s := g.s
	if err := p.ProveMode(); err != nil {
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
	if err := p.ProveExchange(); err != nil {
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

// denied is the last such answer.
type denied struct {
	at  time.Time
	err *sandbox.DeniedError
}

// tryWrite: mysqld may write in the staging area, whatever confines it.
func (g *gathering) tryWrite(p datadir.Place, paths map[string]string) error {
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
	err = g.s.Machine.TryWrite(g.ctx, sandbox.Options{Program: program, Paths: paths, Area: p.Root, BootTimeout: time.Minute, Logger: g.s.Logger})
	var no *sandbox.DeniedError
	if errors.As(err, &no) {
		g.s.mu.Lock()
		g.s.denied = denied{time.Now(), no}
		g.s.mu.Unlock()
	}
	return err
}

// place: the proof that the directories can be exchanged.
func (g *gathering) place() {
	if !g.known() {
		return
	}
	paths, err := g.paths()
	if err == nil {
		err = layout.Fixed(g.f.Self.Datadir, paths)
	}
	var p datadir.Place
	if err == nil {
		p, err = datadir.PlaceFor(g.f.Self.Datadir, g.s.StagingDir)
	}
	if err == nil {
		err = g.canBring(p, paths)
	}
	var elsewhere []layout.Room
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
func (g *gathering) canBring(p datadir.Place, paths map[string]string) error {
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
func obstacle(err error) policy.Answer {
	var unfit *datadir.PlaceError
	var path *sandbox.PathError
	var denied *sandbox.DeniedError
	switch {
	case errors.As(err, &unfit):
		return policy.AnswerOf(unfit.Reason, nil)
	case errors.As(err, &path):
		return policy.AnswerOf(path.Error(), nil)
	case errors.As(err, &denied):
		return policy.AnswerOf(denied.Error(), nil)
	}
	return policy.AnswerOf("", err)
}

// layout: what belongs to the data can be exchanged, wherever it lies; and a
// private server can be kept from every path of the live one.
func (g *gathering) layout(p datadir.Place, paths map[string]string) ([]layout.Room, error) {
	channel := layout.ChannelOf(g.f.Self)
	if _, err := layout.Outside(p, paths, channel); err != nil {
		return nil, err
	}
	own, err := g.ownScattered()
	if err != nil {
		return nil, err
	}
	files, err := swap.Scatter(p, nil, own, nil)
	if err != nil {
		return nil, err
	}
	g.scattered = own
	if err := sandbox.CheckSeal(paths); err != nil {
		return nil, err
	}
	rooms, err := layout.Rooms(p, paths, channel)
	for _, o := range files {
		if err == nil {
			rooms, err = layout.AddRoom(rooms, p, o)
		}
	}
	return rooms, err
}

// paths are the variables that name places on disk.
func (g *gathering) paths() (map[string]string, error) {
	if g.last != nil {
		return g.last.Paths, nil
	}
	return g.s.Server.Paths(g.ctx)
}
