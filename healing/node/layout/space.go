package layout

import (
	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
)

// SpaceRequirement is what must fit on a file system other than the datadir's.
type SpaceRequirement struct {
	Dir   datadir.Ref
	Bytes int64
}

// SpaceRequirements is what the copy will put on other file systems: what lies there
// now, old and new side by side, since no donor says how large its is. It is
// measured again before anything is put there.
func SpaceRequirements(p datadir.StagingArea, paths map[string]string, channel string) ([]SpaceRequirement, error) {
	var out []SpaceRequirement
	for _, r := range fileKinds(paths, channel) {
		if !r.inClone || isSameDir(absolutePath(p.Live.Path, r.dir), p.Live.Path) {
			continue
		}
		o, err := swap.Find(p, absolutePath(p.Live.Path, r.dir), r.patterns)
		if err != nil {
			return nil, err
		}
		if out, err = AddSpaceRequirement(out, p, o); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// AddSpaceRequirement adds a directory, where it is on a file system of its own.
func AddSpaceRequirement(rooms []SpaceRequirement, p datadir.StagingArea, o swap.ManagedDir) ([]SpaceRequirement, error) {
	if o.Dir.Dev == p.Live.Dev {
		return rooms, nil
	}
	size, err := o.Bytes(datadir.CopySize)
	return append(rooms, SpaceRequirement{o.Dir, size}), err
}
