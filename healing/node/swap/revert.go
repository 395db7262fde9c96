package swap

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"
)

// Revert puts the old files back after a complete or partial Apply, and then removes the list of renames from the
// rebuild's journal. mysqld must no longer be running on the new files. It must not be started on the old files until
// Revert has finished, or the files that it creates could be mistaken for new ones.
func (s *Swap) Revert() error {
	if s.Renames == nil {
		return nil
	}

	begun, err := s.Begun()
	if err != nil {
		return err
	}
	if begun {
		err = s.reverseRenames()
	} else {
		err = s.syncDirs() // an earlier process may have moved everything back, and crashed before syncing
	}
	if err != nil {
		return err
	}

	if err := s.returnForeignDirs(); err != nil {
		return err
	}
	return s.setPlan(RenamePlan{})
}

// reverseRenames undoes the swap: it moves the files that the swap has replaced back to their original paths. It first
// moves all the new files away, so that old and new files are never mixed.
func (s *Swap) reverseRenames() error {
	failpoint := func() { s.Failpoint("moving-back") }
	if err := s.markNoStart(s.Live); err != nil {
		return err
	}

	evictions, err := s.planEvictions()
	if err != nil {
		return err
	}
	if err := applyRenames(evictions, failpoint); err != nil {
		return err
	}
	if s.Completed {
		if err := s.setPlan(RenamePlan{Renames: s.Renames, Completed: false}); err != nil {
			return err
		}
	}

	for _, stage := range []Stage{StageData, StageOut} {
		var restores []Rename
		for _, r := range slices.Backward(s.Renames) {
			if r.Stage == stage && r.displacesOldData() {
				restores = append(restores, r.reversed())
			}
		}

		failpoint()
		if err := applyRenames(restores, failpoint); err != nil {
			return err
		}
	}
	return nil
}

// planEvictions returns the renames that make room for the old files when a swap is reverted. The old files are
// those that the swap has replaced. The renames move all other files of mysqld out of the directories s.Dirs.
//
// The files that the swap has moved in go back to the directory that they came from. The files that mysqld has created
// while running on the new data go there too. Any other file of mysqld belongs to neither the old nor the new data, and
// goes to old/found-<id> in the staging area.
func (s *Swap) planEvictions() (evictions []Rename, err error) {
	oldEntries, newEntries := s.plannedEntries()
	oldPaths := map[string]bool{}
	for entry := range oldEntries {
		oldPaths[entry.path] = true
	}
	openDirs := dirCache{}
	defer openDirs.close()

	for _, dir := range s.Dirs {
		isServerEntry := dir.serverEntryMatcher()
		present, err := dir.withNewTablespaces(newEntries).planMoves(StageOut, dir.Dir.Path, dir.IncomingDir(s.RestoredID))
		if err != nil {
			return nil, err
		}

		for _, r := range present {
			targetIno, err := openDirs.inode(r.To)
			if err != nil {
				return nil, err
			}
			entry := liveEntry{r.From, r.Ino}
			// A directory that the new server has filled with other files must still make room for the old one.
			blocksOldEntry := oldPaths[r.From]
			isForeign := dir.isForeign(filepath.Base(r.From)) && !newEntries[entry] && !blocksOldEntry
			if oldEntries[entry] || isForeign {
				continue
			}

			// Once the swap is completed, the new server may have created or replaced any entry.
			isNewData := newEntries[entry] || s.Completed
			canMoveBack := targetIno == 0 && openDirs[filepath.Dir(r.To)] != nil
			if isNewData && canMoveBack {
				evictions = append(evictions, r)
				continue
			}

			name := filepath.Base(r.From)
			if !isServerEntry(name) && !isServerEntry(name+"/") && !s.Completed {
				continue // an unrelated file at the path that a new tablespace was to take
			}
			if r.To, err = dir.setAsidePath(s.ID, name); err != nil {
				return nil, err
			}
			evictions = append(evictions, r)
		}
	}
	return systemTablespaceLast(evictions), nil
}

// withNewTablespaces returns a copy of m whose Files also list the names that the swap moves into m's directory
// (newEntries). That is needed because m.Files lists only the old tablespaces, and the new ones may have other names.
// Nothing is added if the directory holds no tablespaces.
func (m ManagedDir) withNewTablespaces(newEntries map[liveEntry]bool) ManagedDir {
	m.Files = slices.Clone(m.Files)
	for entry := range newEntries {
		if m.HasTablespaces && filepath.Dir(entry.path) == m.Dir.Path {
			m.Files = append(m.Files, filepath.Base(entry.path))
		}
	}
	return m
}

// ForRollback returns the Swap that undoes an earlier rebuild. The parameter old is the datadir that the rebuild
// replaced and kept; the Swap makes it the live datadir again. liveDirs and liveTablespaces are the directories and
// external tablespaces of the current server. ForRollback changes nothing on disk. It returns a *datadir.LayoutError if
// some of the old files are missing, or do not fit the server's current configuration.
func ForRollback(
	staging datadir.StagingArea, old datadir.Quarantined, liveDirs []ManagedDir, liveTablespaces []string,
) (s Swap, err error) {
	s = Swap{Live: staging.Live.Ref, Incoming: old.Ref, RestoredID: old.ID}

	for _, dir := range liveDirs {
		isQuarantineOfDir := func(quarantine datadir.Ref) bool { return quarantine.Path == dir.QuarantineDir(old.ID) }
		if !dir.IsDatadir && !slices.ContainsFunc(old.ExternalQuarantines, isQuarantineOfDir) {
			return s, datadir.WrapLayoutError(fmt.Errorf("old datadir %s has no files in %s", old.ID, dir.Dir.Path))
		}
	}

	for _, quarantine := range old.ExternalQuarantines {
		// The path of an external quarantine is <directory>/.resilver/old/<id>.
		dir := ManagedDir{Dir: datadir.Ref{Path: filepath.Join(quarantine.Path, "../../..")}, UID: staging.Live.UID}
		if i := slices.IndexFunc(liveDirs, func(live ManagedDir) bool { return live.Dir.Path == dir.Dir.Path }); i >= 0 {
			dir = liveDirs[i]
		}

		tablespaces, err := dir.quarantinedTablespaces(quarantine, old.ID)
		if err != nil {
			return s, datadir.WrapLayoutError(fmt.Errorf("check the files of old datadir %s in %s: %w", old.ID, dir.Dir.Path, err))
		}
		s.Tablespaces = append(s.Tablespaces, tablespaces...)
	}
	for _, path := range old.Tablespaces {
		if !slices.Contains(s.Tablespaces, path) {
			return s, datadir.WrapLayoutError(fmt.Errorf("tablespace %s of old datadir %s is missing", path, old.ID))
		}
	}

	if s.Dirs, err = AddTablespaceDirs(staging, liveDirs, liveTablespaces, s.Tablespaces); err != nil {
		return s, err
	}

	liveAndIncoming := s.systemTablespaceDirs()[:2]
	for _, dir := range liveAndIncoming {
		if err := datadir.CheckSystemTablespace(dir); err != nil {
			return s, err
		}
	}
	return s, nil
}

// quarantinedTablespaces lists the tablespace files that an earlier rebuild has moved from m's directory to the
// directory quarantine. id identifies that rebuild. The results are the paths that the files will have once they are
// moved back. It fails if quarantine holds anything else that mysqld does not expect in m's directory.
func (m ManagedDir) quarantinedTablespaces(quarantine datadir.Ref, id string) (tablespaces []string, err error) {
	if quarantine, err = datadir.FindExternalQuarantine(quarantine, id, m.UID); err != nil {
		return nil, err
	}

	isServerEntry := m.serverEntryMatcher()
	err = quarantine.With(func(dir *asuser.Dir) error {
		names, err := dir.Names()
		for _, name := range names {
			if isServerEntry(name) || isServerEntry(name+"/") {
				continue
			}
			if !strings.HasSuffix(name, tablespaceSuffix) {
				return fmt.Errorf("mysqld's current configuration does not expect %s in that directory", name)
			}
			tablespaces = append(tablespaces, filepath.Join(m.Dir.Path, name))
		}
		return err
	})
	return tablespaces, err
}
