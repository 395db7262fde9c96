package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"

	"resilver/healing/node/datadir"
)

// Swap describes the replacement of a server's live files by new ones.
type Swap struct {
	ID       string      // of the rebuild; the old files are quarantined under this id
	Live     datadir.Ref // the live datadir before the swap
	Incoming datadir.Ref // the new datadir: a clone, a quarantined datadir or a placeholder
	// RestoredID is the id of the quarantined datadir that a rollback restores. It is empty if the new files are in new/ in
	// the staging areas.
	RestoredID string
	Dirs       []ManagedDir
	// Tablespaces are the paths of the external tablespaces that the new files must include. MySQL would start even if
	// one were missing.
	Tablespaces []string

	RenamePlan
	SavePlan  func(RenamePlan) error // writes the plan to the journal
	Failpoint func(point string)     // is called at each step, for crash tests
	Log       *slog.Logger           // optional; names the foreign directories that cannot be kept
}

// setPlan replaces the swap's list of renames, and saves it in the rebuild's journal.
func (s *Swap) setPlan(plan RenamePlan) error {
	s.RenamePlan = plan
	return s.SavePlan(plan)
}

// applyOrder lists the stages in the order of Apply, with the names of their failpoints.
var applyOrder = []struct {
	stage           Stage
	failpointDuring string
	failpointAfter  string
}{
	{StageOut, "moving-out", "moved-out"},
	{StageData, "moving-data", "exchanged"},
	{StageIn, "moving-in", "moved-in"},
}

// Apply replaces the server's datadir and external files with the new ones, such as those of a clone. It can also
// complete an interrupted attempt. No mysqld may be running on either set of files; see Lock.
func (s *Swap) Apply() error {
	if s.Completed {
		return nil
	}
	if _, err := s.ensureQuarantineDirs(); err != nil {
		return err
	}

	if s.Renames == nil {
		if err := errors.Join(s.passOnRecord(), s.clearIncomingNames()); err != nil {
			return err
		}
		renames, err := s.planRenames()
		if err != nil {
			return err
		}
		if err := s.setPlan(RenamePlan{Renames: renames}); err != nil {
			return err
		}
	}

	// No server may start on a partly swapped set of files, so mark each directory that is or becomes the datadir.
	if err := s.markNoStart(s.Live); err != nil {
		return err
	}
	if ManagedDatadir(s.Dirs) == nil {
		if err := s.markNoStart(s.Incoming); err != nil {
			return err
		}
	}

	for _, step := range applyOrder {
		renames := slices.DeleteFunc(slices.Clone(s.Renames), func(r Rename) bool { return r.Stage != step.stage })
		if err := applyRenames(renames, func() { s.Failpoint(step.failpointDuring) }); err != nil {
			return err
		}
		if err := s.checkOnlyNewEntries(); err != nil {
			return err
		}
		s.Failpoint(step.failpointAfter)
	}

	if err := s.returnForeignDirs(); err != nil {
		return err
	}
	return s.setPlan(RenamePlan{Renames: s.Renames, Completed: true})
}

// markNoStart creates the marker file that forbids starting mysqld on dir.
func (s *Swap) markNoStart(dir datadir.Ref) error {
	return datadir.MarkNoStart(dir.Path, "rebuild "+s.ID)
}

// planRenames returns, in order, the renames that replace the server's old files with the new ones. It moves nothing.
// The mysqld on the old files must have stopped.
func (s *Swap) planRenames() ([]Rename, error) {
	var outStage, dataStage, inStage []Rename
	for _, dir := range s.Dirs {
		outgoing, err := dir.planMoves(StageOut, dir.Dir.Path, dir.QuarantineDir(s.ID))
		if err != nil {
			return nil, err
		}
		incoming, err := dir.planIncomingMoves(dir.IncomingDir(s.RestoredID))
		if err != nil {
			return nil, err
		}

		outStage = append(outStage, dir.withoutForeign(outgoing)...)
		if dir.IsDatadir {
			dataStage = dir.withoutForeign(incoming)
		} else {
			inStage = append(inStage, incoming...)
		}
	}

	if err := errors.Join(s.Incoming.Verify(), s.Live.Verify()); err != nil {
		return nil, err
	}
	if ManagedDatadir(s.Dirs) == nil {
		dataStage = []Rename{{
			Stage:       StageData,
			From:        s.Incoming.Path,
			To:          s.Live.Path,
			Ino:         s.Incoming.Ino,
			ExchangeIno: s.Live.Ino,
		}}
	}

	if err := s.checkIncludesTablespaces(inStage); err != nil {
		return nil, err
	}
	return slices.Concat(systemTablespaceLast(outStage), systemTablespaceFirst(dataStage), systemTablespaceFirst(inStage)), nil
}

// checkIncludesTablespaces returns an error unless the renames move in every external tablespace that the new data
// needs (s.Tablespaces).
func (s *Swap) checkIncludesTablespaces(renames []Rename) error {
	isTarget := map[string]bool{}
	for _, r := range renames {
		isTarget[r.To] = true
	}

	for _, path := range s.Tablespaces {
		file, err := locateTablespace(path)
		if err != nil || !isTarget[filepath.Join(file.dir, file.name)] {
			return errors.Join(fmt.Errorf("tablespace %s is not among the new files", path), err)
		}
	}
	return nil
}

// PlanBytes returns an upper bound for the bytes that the swap's list of renames will take in the rebuild's journal,
// provided that no more files are created.
func (s *Swap) PlanBytes() (sum int, err error) {
	const overheadPerRename = 160 // bytes in addition to its two paths

	for _, dir := range s.Dirs {
		outgoing, listErr := dir.planMoves(StageOut, dir.Dir.Path, dir.QuarantineDir(s.ID))
		// The error is ignored, because the new files may not exist yet. That is so if a rebuild is about to swap in an
		// empty datadir to free space.
		incoming, _ := dir.planIncomingMoves(dir.IncomingDir(s.RestoredID))
		for _, r := range slices.Concat(outgoing, incoming) {
			sum += len(r.From) + len(r.To) + overheadPerRename
		}

		if !errors.Is(listErr, fs.ErrNotExist) { // a running server may delete an entry at any time
			err = errors.Join(err, listErr)
		}
	}
	return sum, err
}

// systemTablespaceLast reorders renames in place so that the system tablespace moves last. mysqld locks that file
// before it touches any other, and resilver holds the lock during a swap. So as long as the file stays in place, no
// mysqld can open the data files that have not been moved yet.
func systemTablespaceLast(renames []Rename) []Rename {
	renames = systemTablespaceFirst(renames)
	slices.Reverse(renames)
	return renames
}

// systemTablespaceFirst reorders renames in place so that the system tablespace moves first. A server that is started
// during the swap then runs into the lock on that file before it finds any other.
func systemTablespaceFirst(renames []Rename) []Rename {
	i := slices.IndexFunc(renames, func(r Rename) bool { return filepath.Base(r.To) == datadir.SystemTablespace })
	if i > 0 {
		renames[0], renames[i] = renames[i], renames[0]
	}
	return renames
}

// liveEntry identifies a file or directory by its inode and by the path at which the server looks for it.
type liveEntry struct {
	path string
	ino  uint64
}

// plannedEntries returns the files and directories that the swap's renames move out of the server's directories
// (oldEntries) and into them (newEntries).
func (s *Swap) plannedEntries() (oldEntries, newEntries map[liveEntry]bool) {
	oldEntries = map[liveEntry]bool{}
	newEntries = map[liveEntry]bool{}
	for _, r := range s.Renames {
		if r.installsNewData() {
			newEntries[liveEntry{r.To, r.Ino}] = true
		} else {
			oldEntries[liveEntry{r.From, r.Ino}] = true
		}
	}
	return oldEntries, newEntries
}

// checkOnlyNewEntries returns an error if one of s.Dirs holds a server file that the swap did not move in. A mysqld
// that is started manually during the swap creates such files.
func (s *Swap) checkOnlyNewEntries() error {
	_, newEntries := s.plannedEntries()
	for _, dir := range s.Dirs {
		// These renames are never applied. They only list the paths and inodes of the entries.
		present, err := dir.planMoves(StageOut, dir.Dir.Path, dir.Dir.Path)
		if err != nil {
			return err
		}

		for _, r := range dir.withoutForeign(present) {
			if !newEntries[liveEntry{r.From, r.Ino}] {
				return fmt.Errorf("%s was created unexpectedly", r.From)
			}
		}
	}
	return nil
}

// Begun reports whether the swap has moved any of the server's old files away. If one of s.Dirs has been replaced by
// another directory, the answer is unknown, and Begun returns an error. That happens, for example, if the directory's
// file system is not mounted.
func (s *Swap) Begun() (bool, error) {
	for _, dir := range s.Dirs {
		if err := dir.Dir.Verify(); err != nil && s.Renames != nil {
			return false, err
		}
	}
	return s.RenamePlan.Begun()
}

// IsApplied reports whether the swap has moved any of the new files into place. A partly applied swap counts, because
// an operator may have started mysqld on those files and let clients use it.
func (s *Swap) IsApplied() (bool, error) {
	if s.Completed {
		return true, nil
	}

	begun, err := s.Begun()
	if !begun {
		return false, err
	}
	return s.anyApplied(Rename.installsNewData)
}

// DataHomeDir returns the directory in which the server looks for its system tablespace.
func (s *Swap) DataHomeDir() string { return s.systemTablespaceDirs()[0] }

// systemTablespaceDirs returns the two or three directories that can hold a system tablespace (ibdata1) during the
// swap. The first is where mysqld looks for that file. The second holds the new file before the swap. The last holds
// the old file after the swap. If ibdata1 is in a datadir that is exchanged as a whole, there are only two, because the
// old and the new file trade places.
func (s *Swap) systemTablespaceDirs() []string {
	// Search backward, so that an external directory wins. The datadir comes first in s.Dirs, and matches any name.
	for _, dir := range slices.Backward(s.Dirs) {
		if dir.IsServerFile(datadir.SystemTablespace) {
			return []string{dir.Dir.Path, dir.IncomingDir(s.RestoredID), dir.QuarantineDir(s.ID)}
		}
	}
	return []string{s.Live.Path, s.Incoming.Path}
}

// Locks prevent any mysqld from opening the old or the new data, wherever the swap moves it. The map holds the unlock
// function of each system tablespace by its inode.
type Locks map[uint64]func() error

// Lock keeps any mysqld from opening the old or the new data, by locking the system tablespace (ibdata1) of each. A
// mysqld that was started manually during the swap may have created a third ibdata1, which is then locked too. Lock
// fails if it finds fewer than two.
func (s *Swap) Lock() (Locks, error) {
	locks := Locks{}
	for _, dir := range s.systemTablespaceDirs() {
		ino, err := systemTablespaceInode(dir)
		if err != nil {
			return nil, errors.Join(err, locks.Release())
		}
		if ino == 0 {
			continue
		}

		unlock, err := datadir.LockSystemTablespace(dir)
		if err != nil {
			return nil, errors.Join(err, locks.Release())
		}
		locks[ino] = unlock
	}

	if len(locks) < 2 {
		err := fmt.Errorf("lock both system tablespaces: found %d in %q", len(locks), s.systemTablespaceDirs())
		return nil, errors.Join(err, locks.Release())
	}
	return locks, nil
}

// systemTablespaceInode returns the inode of the system tablespace in dir, or 0 if there is none.
func systemTablespaceInode(dir string) (uint64, error) {
	dirs := dirCache{}
	defer dirs.close()
	return dirs.inode(filepath.Join(dir, datadir.SystemTablespace))
}

// Release unlocks all the system tablespaces (ibdata1) that were locked to keep mysqld from starting during a swap.
func (l Locks) Release() (err error) {
	for ino, unlock := range l {
		err = errors.Join(err, unlock())
		delete(l, ino)
	}
	return err
}

// ReleaseIn releases the lock on the system tablespace (ibdata1) in the directory dataHome, so that mysqld can start on
// that data. A swap locks the ibdata1 of both the old and the new data. The one that is not in dataHome must stay
// locked. A mysqld may have been started during the swap, despite all safeguards, and be waiting for the lock on that
// file. If it got the lock, it would combine that ibdata1 with data files that do not belong to it.
func (l Locks) ReleaseIn(dataHome string) error {
	ino, err := systemTablespaceInode(dataHome)
	if unlock := l[ino]; unlock != nil {
		delete(l, ino)
		return unlock()
	}
	return err
}

// ensureQuarantineDirs returns, for each of s.Dirs, the directory that receives its old files in the swap. It creates
// those that are missing.
func (s *Swap) ensureQuarantineDirs() (quarantines []datadir.Ref, err error) {
	for _, dir := range s.Dirs {
		quarantine, err := dir.ensureStagingDir(datadir.NameOld, s.ID)
		if err != nil {
			return nil, err
		}
		quarantines = append(quarantines, quarantine)
	}
	return quarantines, nil
}

// Quarantine keeps the files that the swap has replaced in the quarantine, the directory old/ of the staging area, so
// that the rebuild can be rolled back. With them it saves serverState, the final state of the server that ran on them.
// It then cleans up the staging areas.
func (s *Swap) Quarantine(staging datadir.StagingArea, serverState *datadir.ServerState) error {
	quarantines, err := s.ensureQuarantineDirs()
	if err != nil {
		return err
	}

	req := datadir.QuarantineRequest{
		ID:                  s.ID,
		Old:                 s.Live.At(s.Incoming.Path), // the old and the new datadir have traded paths
		ExternalQuarantines: quarantines,
		ServerState:         serverState,
		RestoredID:          s.RestoredID,
	}
	if ManagedDatadir(s.Dirs) != nil {
		// The datadir itself has stayed in place. Its entries were moved one by one to quarantines[0].
		req.Old = quarantines[0]
		req.ExternalQuarantines = quarantines[1:]
	}
	for _, dir := range s.Dirs {
		for _, name := range dir.Files {
			req.Tablespaces = append(req.Tablespaces, filepath.Join(dir.Dir.Path, name))
		}
	}

	if _, err := staging.Quarantine(req); err != nil {
		return err
	}
	return s.cleanUp(staging, s.RestoredID)
}

// Discard deletes the files that the swap has replaced, instead of keeping them for a rollback. The swap has moved them
// to the quarantine directory of each of s.Dirs. A datadir that was exchanged as a whole is at s.Incoming.Path instead.
// Discard then cleans up the staging areas.
func (s *Swap) Discard(staging datadir.StagingArea) error {
	for _, dir := range s.Dirs {
		quarantine, err := datadir.RefOf(dir.QuarantineDir(s.ID))
		if err == nil {
			err = datadir.DiscardExternalQuarantine(quarantine, s.ID, dir.UID)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	if ManagedDatadir(s.Dirs) == nil {
		if err := staging.Discard(s.Live.At(s.Incoming.Path)); err != nil {
			return err
		}
	}
	return s.cleanUp(staging, s.ID)
}

// cleanUp removes what a completed swap has left in the directories that the new files came from. In the staging area
// of each of s.Dirs, it also removes the subdirectory old/<quarantineID> if that is empty.
func (s *Swap) cleanUp(staging datadir.StagingArea, quarantineID string) error {
	// A clone whose entries were moved out one by one leaves its directory behind.
	if ManagedDatadir(s.Dirs) != nil && s.RestoredID == "" {
		if err := staging.Discard(s.Incoming); err != nil {
			return err
		}
	}
	return s.cleanStagingAreas(quarantineID)
}

// Abandon cleans up after a swap that will not be applied. It deletes the clone's files from the staging areas of the
// directories outside the datadir. If the swap is a rollback, the old files that it would have restored are kept.
func (s *Swap) Abandon() error { return s.cleanStagingAreas(s.ID) }

// cleanStagingAreas removes what a swap has left in the staging area of each of the server's directories (s.Dirs).
// Outside the datadir, it deletes the clone's files that were not moved in; a rollback has no clone. It also removes
// old/<quarantineID>, the subdirectory for the replaced files of that rebuild, if it is empty.
func (s *Swap) cleanStagingAreas(quarantineID string) (err error) {
	hasClone := s.RestoredID == ""
	for _, dir := range s.Dirs {
		err = errors.Join(err, dir.cleanStagingArea(hasClone, quarantineID))
	}
	return err
}
