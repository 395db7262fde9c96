package layout

import (
	"resilver/healing/node/datadir"
	"resilver/healing/node/swap"
)

// Room is what must fit on a file system other than the datadir's.
type Room struct {
	Dir   datadir.Ref
	Bytes int64
}

// Rooms is what the copy will put on other file systems: what lies there
// now, old and new side by side, since no donor says how large its is. It is
// measured again before anything is put there.
func Rooms(p datadir.Place, paths map[string]string, channel string) ([]Room, error) {
	var out []Room
	for _, r := range roles(paths, channel) {
		if !r.copied || sameDir(inside(p.Live.Path, r.dir), p.Live.Path) {
			continue
		}
		o, err := swap.Find(p, inside(p.Live.Path, r.dir), r.own)
		if err != nil {
			return nil, err
		}
		if out, err = AddRoom(out, p, o); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// AddRoom adds a directory, where it is on a file system of its own.
func AddRoom(rooms []Room, p datadir.Place, o swap.Part) ([]Room, error) {
	if o.Dir.Dev == p.Live.Dev {
		return rooms, nil
	}
	size, err := o.Bytes(datadir.Length)
	return append(rooms, Room{o.Dir, size}), err
}
