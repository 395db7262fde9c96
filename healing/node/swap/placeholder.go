package swap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"
)

// placeholderText is the whole system tablespace of a placeholder. InnoDB makes
// no new one where there is one, and refuses a file of that size, or with no
// redo log: a server that is started past every guard does not come up empty
// (tried on 9.7.4 and 10.11.18).
const placeholderText = "resilver: there are no data here, see " + datadir.MarkerName + "\n"

// Placeholder makes what stands where wiped data were, in the place of a copy: the marker with
// its reason, the files of preserve, a directory mysql, by which scripts that make a new datadir
// where there is none are kept from it, and a system tablespace that is none.
func Placeholder(p datadir.StagingArea, parts []ManagedDir, reason string, preserve []string) (ref datadir.Ref, err error) {
	err = asuser.With(p.Root, func(area *asuser.Dir) error {
		dir, err := area.Mkdir(datadir.NameNew, 0o700, p.Live.Owner)
		if err != nil {
			return err
		}
		defer dir.Close()
		ref = datadir.RefOfDir(dir)
		schema, err := dir.Mkdir("mysql", 0o750, p.Live.Owner)
		schema.Close()
		return errors.Join(err, dir.Write(datadir.SystemTablespace, []byte(placeholderText), 0o640), datadir.MarkNoStart(dir.Path, reason))
	})
	if err == nil {
		err = datadir.ApplyOwnership(context.Background(), ref, p.Live, preserve)
	}
	for i := 0; err == nil && i < len(parts); i++ {
		err = parts[i].StageFrom(ref, func(int64) int64 { return 0 }) // room is what the wipe is for
	}
	if err != nil {
		return ref, fmt.Errorf("create the placeholder datadir: %w", err)
	}
	return ref, nil
}

// IsPlaceholder says that the system tablespace in a directory is that of a placeholder, which no
// server has ever run on: there are no data. The error is fs.ErrNotExist where there is none.
func IsPlaceholder(home string) (is bool, err error) {
	if home, err = filepath.EvalSymlinks(home); err != nil {
		return false, err
	}
	err = asuser.With(home, func(dir *asuser.Dir) error {
		system, err := dir.Stat(datadir.SystemTablespace)
		if err != nil || !system.IsFile() || system.Size != int64(len(placeholderText)) {
			return err
		}
		text, err := dir.Read(datadir.SystemTablespace, datadir.MaxSmallFileBytes)
		is = string(text) == placeholderText
		return err
	})
	return is, err
}

// DropPlaceholder removes the placeholder that a copy has replaced. What is none, whatever the
// journal says, is kept like any old data.
func (s *Swap) DropPlaceholder(p datadir.StagingArea) error {
	homes := s.systemTablespaceDirs()
	is, err := IsPlaceholder(homes[len(homes)-1])
	switch {
	case is, errors.Is(err, fs.ErrNotExist) && !mayBeQuarantined(p, s.ID): // an earlier try has begun
		return s.Discard(p)
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return s.Quarantine(p, nil)
	}
	return err
}

func mayBeQuarantined(p datadir.StagingArea, id string) bool {
	all, err := p.Quarantined()
	return err != nil || len(all) > 0 && all[0].ID == id
}
