package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"resilver/healing/node/datadir"
)

// Swap is the data in service, and those that take their place.
type Swap struct {
	ID   string      // of the rebuild, under which the old entries are kept
	Live datadir.Ref // the datadir in service before the swap
	Copy datadir.Ref // what goes live
	From string      // the id under which that lies in quarantine; empty: it is in the areas' new/
	Dirs []ManagedDir
	// Tablespaces are those at paths of their own that must come with it: MySQL starts without.
	Tablespaces []string

	RenamePlan
	SavePlan  func(RenamePlan) error // has the journal take the list
	Failpoint func(point string)     // is told how far it is, for crash tests
}

func (s *Swap) setPlan(l RenamePlan) error {
	s.RenamePlan = l
	return s.SavePlan(l)
}

// Apply puts the new data in the place of the old ones, or does what is left of that. No
// server may run on either: see Lock.
func (s *Swap) Apply() error {
	if s.Completed {
		return nil
	}
	if _, err := s.ensureQuarantineDirs(); err != nil {
		return err
	}
	if s.Renames == nil {
		renames, err := s.planRenames()
		if err == nil {
			err = s.setPlan(RenamePlan{Renames: renames})
		}
		if err != nil {
			return err
		}
	}
	// No server may boot on what there is in between, whichever directory is the datadir.
	if err := s.markNoStart(s.Live); err != nil {
		return err
	}
	if ByEntry(s.Dirs) == nil {
		if err := s.markNoStart(s.Copy); err != nil {
			return err
		}
	}
	for _, turn := range []struct {
		stage       Stage
		amid, after string
	}{{StageOut, "moving-out", "moved-out"}, {StageData, "moving-data", "exchanged"}, {StageIn, "moving-in", "moved-in"}} {
		renames := slices.DeleteFunc(slices.Clone(s.Renames), func(r Rename) bool { return r.Stage != turn.stage })
		if err := applyRenames(renames, func() { s.Failpoint(turn.amid) }); err != nil {
			return err
		}
		if err := s.checkOnlyNewEntries(); err != nil {
			return err
		}
		s.Failpoint(turn.after)
	}
	return s.setPlan(RenamePlan{Renames: s.Renames, Completed: true})
}

func (s *Swap) markNoStart(dir datadir.Ref) error {
	return datadir.MarkNoStart(dir.Path, "rebuild "+s.ID)
}

// planRenames lists the renames, once the old server has ended.
func (s *Swap) planRenames() ([]Rename, error) {
	var out, data, in []Rename
	for _, p := range s.Dirs {
		old, err := p.planMoves(StageOut, p.Dir.Path, p.QuarantineDir(s.ID))
		if err != nil {
			return nil, err
		}
		fresh, err := p.planIncomingMoves(p.IncomingDir(s.From))
		if err != nil {
			return nil, err
		}
		if out = append(out, old...); p.IsDatadir {
			data = fresh
		} else {
			in = append(in, fresh...)
		}
	}
	if err := errors.Join(s.Copy.Verify(), s.Live.Verify()); err != nil {
		return nil, err
	}
	if ByEntry(s.Dirs) == nil {
		data = []Rename{{Stage: StageData, From: s.Copy.Path, To: s.Live.Path, Ino: s.Copy.Ino, ExchangeIno: s.Live.Ino}}
	}
	comes := map[string]bool{}
	for _, r := range in {
		comes[r.To] = true
	}
	for _, path := range s.Tablespaces {
		if at, err := locateTablespace(path); err != nil || !comes[filepath.Join(at.dir, at.name)] {
			return nil, errors.Join(fmt.Errorf("tablespace %s is not among the new files", path), err)
		}
	}
	return slices.Concat(systemTablespaceLast(out), systemTablespaceFirst(data), systemTablespaceFirst(in)), nil
}

// PlanBytes is at least what the list will take in a journal, where no more entries are to come.
func (s *Swap) PlanBytes() (sum int, err error) {
	const beside = 160 // the two paths of a rename
	for _, p := range s.Dirs {
		old, unlisted := p.planMoves(StageOut, p.Dir.Path, p.QuarantineDir(s.ID))
		fresh, _ := p.planIncomingMoves(p.IncomingDir(s.From)) // a placeholder is not there yet
		for _, r := range slices.Concat(old, fresh) {
			sum += len(r.From) + len(r.To) + beside
		}
		if !errors.Is(unlisted, fs.ErrNotExist) { // a live server's entries come and go
			err = errors.Join(err, unlisted)
		}
	}
	return sum, err
}

// systemTablespaceLast has the system tablespace leave last: a server locks it before it touches anything
// else, and so must meet it, with its lock, as long as anything of the same data is there.
func systemTablespaceLast(renames []Rename) []Rename {
	renames = systemTablespaceFirst(renames)
	slices.Reverse(renames)
	return renames
}

// systemTablespaceFirst has it come first.
func systemTablespaceFirst(renames []Rename) []Rename {
	if i := slices.IndexFunc(renames, func(r Rename) bool { return filepath.Base(r.To) == datadir.SystemTablespace }); i > 0 {
		renames[0], renames[i] = renames[i], renames[0]
	}
	return renames
}

// liveEntry is a file or directory at its place.
type liveEntry struct {
	path string
	ino  uint64
}

// plannedEntries are the old entries and the new ones, where the server looks for them.
func (s *Swap) plannedEntries() (old, fresh map[liveEntry]bool) {
	old, fresh = map[liveEntry]bool{}, map[liveEntry]bool{}
	for _, r := range s.Renames {
		if r.installsNewData() {
			fresh[liveEntry{r.To, r.Ino}] = true
		} else {
			old[liveEntry{r.From, r.Ino}] = true
		}
	}
	return old, fresh
}

// checkOnlyNewEntries fails where a directory has an entry of the server's that is not a new one, as a server
// leaves that was started by hand.
func (s *Swap) checkOnlyNewEntries() error {
	_, fresh := s.plannedEntries()
	for _, p := range s.Dirs {
		there, err := p.planMoves(StageOut, p.Dir.Path, p.Dir.Path)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(there, func(r Rename) bool { return !fresh[liveEntry{r.From, r.Ino}] }); i >= 0 {
			return fmt.Errorf("%s was created unexpectedly", there[i].From)
		}
	}
	return nil
}

// Begun says that some of the old data are not in their place. It fails where a directory is
// another one than it was, as one that is not mounted: nothing can be told there.
func (s *Swap) Begun() (bool, error) {
	for _, p := range s.Dirs {
		if err := p.Dir.Verify(); err != nil && s.Renames != nil {
			return false, err
		}
	}
	return s.RenamePlan.Begun()
}

// Done says that new data are in the place of the old ones. That may be some of them only, where
// somebody has taken a server on them into use.
func (s *Swap) Done() (bool, error) {
	if s.Completed {
		return true, nil
	}
	if begun, err := s.Begun(); !begun {
		return false, err
	}
	return s.anyApplied(Rename.installsNewData)
}

// Revert undoes Forward, as far as that has come, once the new server has ended. It ends with no
// list in the journal, and only then may the old server start: what that makes must never be
// taken for the new one's.
func (s *Swap) Revert() error {
	if s.Renames == nil {
		return nil
	}
	begun, err := s.Begun()
	if begun {
		err = s.reverseRenames()
	} else if err == nil {
		err = s.syncDirs() // an earlier process may have died before it could
	}
	if err != nil {
		return err
	}
	return s.setPlan(RenamePlan{})
}

// reverseRenames takes all that is new away before anything old is back.
func (s *Swap) reverseRenames() error {
	between := func() { s.Failpoint("moving-back") }
	if err := s.markNoStart(s.Live); err != nil {
		return err
	}
	away, err := s.planEvictions()
	if err == nil {
		err = applyRenames(away, between)
	}
	if err == nil && s.Completed {
		err = s.setPlan(RenamePlan{Renames: s.Renames})
	}
	for _, stage := range []Stage{StageData, StageOut} {
		var home []Rename
		for _, r := range slices.Backward(s.Renames) {
			if r.Stage == stage && r.displacesOldData() {
				home = append(home, r.reversed())
			}
		}
		if err == nil {
			between()
			err = applyRenames(home, between)
		}
	}
	return err
}

// planEvictions lists the way out for each entry of the server's that is not old. What the list has
// brought goes back to where it came from, and with it what the new server has made since. What
// another one has left is set aside: it belongs to neither data.
func (s *Swap) planEvictions() (away []Rename, err error) {
	old, fresh := s.plannedEntries()
	open := dirCache{}
	defer open.close()
	for _, p := range s.Dirs {
		owns, brought := p.serverEntryMatcher(), p
		brought.Files = slices.Clone(p.Files)
		for e := range fresh { // new tablespaces have other names than the old ones
			if p.HasTablespaces && filepath.Dir(e.path) == p.Dir.Path {
				brought.Files = append(brought.Files, filepath.Base(e.path))
			}
		}
		there, err := brought.planMoves(StageOut, p.Dir.Path, p.IncomingDir(s.From))
		if err != nil {
			return nil, err
		}
		for _, r := range there {
			at := liveEntry{r.From, r.Ino}
			taken, err := open.inode(r.To)
			switch {
			case err != nil:
				return nil, err
			case old[at]:
				continue
			case (fresh[at] || s.Completed) && taken == 0 && open[filepath.Dir(r.To)] != nil:
			case !owns(filepath.Base(r.From)) && !owns(filepath.Base(r.From)+"/") && !s.Completed:
				continue // somebody else's, where a tablespace was to come
			default:
				if r.To, err = p.setAsidePath(s.ID, filepath.Base(r.From)); err != nil {
					return nil, err
				}
			}
			away = append(away, r)
		}
	}
	return systemTablespaceLast(away), nil
}

// DataHomeDir is the directory in which the server finds its system tablespace.
func (s *Swap) DataHomeDir() string { return s.systemTablespaceDirs()[0] }

// systemTablespaceDirs are where the system tablespace is in service, where the new one waits, and where the
// old one is put. A whole datadir has nothing that another directory has.
func (s *Swap) systemTablespaceDirs() []string {
	for _, p := range slices.Backward(s.Dirs) {
		if p.Owns(datadir.SystemTablespace) {
			return []string{p.Dir.Path, p.IncomingDir(s.From), p.QuarantineDir(s.ID)}
		}
	}
	return []string{s.Live.Path, s.Copy.Path}
}

// Locks keep any mysqld from opening the old or the new data, wherever the swap
// brings them. They are those on the system tablespaces, by inode.
type Locks map[uint64]func() error

// Lock locks the old and the new data, and what a server that was started by hand has left.
func (s *Swap) Lock() (Locks, error) {
	all := Locks{}
	for _, home := range s.systemTablespaceDirs() {
		ino, err := systemTablespaceInode(home)
		if ino != 0 {
			var unlock func() error
			if unlock, err = datadir.LockSystemTablespace(home); err == nil {
				all[ino] = unlock
			}
		}
		if err != nil {
			return nil, errors.Join(err, all.Release())
		}
	}
	if len(all) < 2 {
		return nil, errors.Join(fmt.Errorf("lock both system tablespaces: found %d in %q", len(all), s.systemTablespaceDirs()), all.Release())
	}
	return all, nil
}

// systemTablespaceInode is the inode of the system tablespace in a directory, 0 for none.
func systemTablespaceInode(home string) (uint64, error) {
	open := dirCache{}
	defer open.close()
	return open.inode(filepath.Join(home, datadir.SystemTablespace))
}

// Release lets go of all.
func (l Locks) Release() (err error) {
	for ino, unlock := range l {
		err = errors.Join(err, unlock())
		delete(l, ino)
	}
	return err
}

// ReleaseIn lets go of the data that are to be started on, in that home. A
// server that was started past every guard, and waits for the other lock with
// that file open, must not get it now: it would go on with the rest of what is
// live.
func (l Locks) ReleaseIn(home string) error {
	live, err := systemTablespaceInode(home)
	if unlock := l[live]; unlock != nil {
		delete(l, live)
		return unlock()
	}
	return err
}

// ensureQuarantineDirs are where the old entries go; they are made where they are missing.
func (s *Swap) ensureQuarantineDirs() (all []datadir.Ref, err error) {
	for _, p := range s.Dirs {
		shelf, err := p.ensureStagingDir(datadir.NameOld, s.ID)
		if err != nil {
			return nil, err
		}
		all = append(all, shelf)
	}
	return all, nil
}

// Quarantine keeps the data that a swap has displaced, with what their server was.
func (s *Swap) Quarantine(p datadir.StagingArea, served *datadir.ServerState) error {
	shelves, err := s.ensureQuarantineDirs()
	if err != nil {
		return err
	}
	old := s.Live.At(s.Copy.Path)
	if ByEntry(s.Dirs) != nil {
		old, shelves = shelves[0], shelves[1:]
	}
	leaving := datadir.QuarantineRequest{ID: s.ID, Old: old, ExternalQuarantines: shelves, ServerState: served, RestoredID: s.From}
	for _, part := range s.Dirs {
		for _, name := range part.Files {
			leaving.Tablespaces = append(leaving.Tablespaces, filepath.Join(part.Dir.Path, name))
		}
	}
	if _, err := p.Quarantine(leaving); err != nil {
		return err
	}
	return s.cleanUp(p, s.From)
}

// Discard removes them instead.
func (s *Swap) Discard(p datadir.StagingArea) error {
	for _, part := range s.Dirs {
		shelf, err := datadir.RefOf(part.QuarantineDir(s.ID))
		if err == nil {
			err = datadir.DiscardExternalQuarantine(shelf, s.ID, part.UID)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if ByEntry(s.Dirs) == nil {
		if err := p.Discard(s.Live.At(s.Copy.Path)); err != nil {
			return err
		}
	}
	return s.cleanUp(p, s.ID)
}

// cleanUp removes what is left where the new data came from.
func (s *Swap) cleanUp(p datadir.StagingArea, shelf string) error {
	if ByEntry(s.Dirs) != nil && s.From == "" {
		if err := p.Discard(s.Copy); err != nil {
			return err
		}
	}
	return s.cleanStagingAreas(shelf)
}

// Abandon removes what there is elsewhere of a copy that does not go live. Data in quarantine
// stay there.
func (s *Swap) Abandon() error { return s.cleanStagingAreas(s.ID) }

func (s *Swap) cleanStagingAreas(shelf string) (err error) {
	for _, p := range s.Dirs {
		err = errors.Join(err, p.cleanStagingArea(s.From == "", shelf))
	}
	return err
}
