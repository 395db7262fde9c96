package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// List notes the server's entries as they are: the old ones, once the server
// has ended and before anything is moved. Listed once, they stay.
func (o *Outside) List() (err error) {
	defer explain(&err, "list the server's entries in %s", o.Dir.Path)
	if o.Listed {
		return nil
	}
	dir, err := o.Dir.open()
	if err != nil {
		return err
	}
	defer dir.Close()
	if o.Old, err = o.owned(dir); err != nil {
		return err
	}
	systemLast(o.Old)
	o.Listed = true
	return nil
}

// MoveOut moves the old entries to the shelf of the rebuild, from wherever an
// earlier try left them. Then nothing of the server's is in the directory but
// what is new.
func (o *Outside) MoveOut(id string) error {
	return o.with(id, "move the old entries out of", func(a *area) error {
		if !o.Listed {
			return errors.New("the old entries are not listed")
		}
		if err := shift(a.dir, a.shelf, o.Old); err != nil {
			return err
		}
		return a.alone(o.New)
	})
}

// MoveIn moves the new entries to where the server looks for them. Nothing
// else of the server's may be there.
func (o *Outside) MoveIn() error {
	return o.with("", "move the new entries into", func(a *area) error {
		if a.fresh == nil {
			return errors.New("the copy is gone")
		}
		if err := shift(a.fresh, a.dir, o.New); err != nil {
			return err
		}
		return a.alone(o.New)
	})
}

// Evict moves everything of the server's that is not old to the area's new/,
// to be discarded: what MoveIn brought, and what a new server has made since.
// It is for a directory whose new server has ended, and whose old one has not
// run since List.
func (o *Outside) Evict() error {
	return o.with("", "move the new entries out of", func(a *area) error {
		if !o.Listed {
			return nil // nothing was moved yet
		}
		made, err := a.toEvict()
		if err != nil {
			return err
		}
		if a.fresh == nil {
			return errors.New("there is no place for them")
		}
		for _, e := range made {
			err := move(a.dir, a.fresh, e.Name)
			if errors.Is(err, unix.EEXIST) && o.From == "" {
				// An earlier try was here before the server was started once
				// more.
				if err = remove(a.fresh, e.Name, o.Dir.Dev); err == nil {
					err = move(a.dir, a.fresh, e.Name)
				}
			}
			if err != nil {
				return err
			}
			reached("moved")
		}
		return errors.Join(a.fresh.Sync(), a.dir.Sync())
	})
}

// MoveOldBack moves back what MoveOut has moved. Where it has moved nothing, or
// all is back, nothing happens: the old server may run again and have entries
// that no list knows. What of the server's has appeared while the old ones were
// away is set aside to old/found-<id>: a server that was started by hand leaves
// some, and they must not lie in the way, nor beside the old ones.
func (o *Outside) MoveOldBack(id string) error {
	if !o.Listed {
		return nil
	}
	return o.with(id, "move the old entries back into", func(a *area) error {
		away, err := among(a.shelf, o.Old)
		if err != nil || len(away) == 0 {
			return err
		}
		if err := a.strangersAside("found-" + id); err != nil {
			return err
		}
		for _, e := range slices.Backward(away) {
			if err := move(a.shelf, a.dir, e.Name); err != nil {
				return err
			}
			reached("moved")
		}
		return errors.Join(a.dir.Sync(), a.shelf.Sync())
	})
}

func (a *area) strangersAside(name string) error {
	left, err := a.strangers(a.o.Old)
	if err != nil || len(left) == 0 {
		return err
	}
	for n, base := 2, name; ; n++ { // one that is there may hold the very names
		_, err := statAt(a.old, name)
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return err
		}
		name = fmt.Sprintf("%s-%d", base, n)
	}
	found, err := a.o.ensureAt(a.old, name)
	if err != nil {
		return err
	}
	defer found.Close()
	for _, e := range left {
		if err := move(a.dir, found, e.Name); err != nil {
			return err
		}
	}
	return errors.Join(found.Sync(), a.dir.Sync())
}

// strangers are the server's entries in the directory that are not among known.
func (a *area) strangers(known []Entry) ([]Entry, error) {
	found, err := a.o.owned(a.dir)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(found, func(e Entry) bool { return slices.Contains(known, e) }), nil
}

// alone fails where the directory has an entry of the server's that is not
// among known.
func (a *area) alone(known []Entry) error {
	left, err := a.strangers(known)
	if err == nil && len(left) > 0 {
		err = fmt.Errorf("%s has appeared in it meanwhile", left[0].Name)
	}
	return err
}

// toEvict are the server's entries that are not old: first what a new server
// has made, then what there is of the copy's, whose names may be new. As long as
// one of these is there, not everything that a new server has made is gone.
func (a *area) toEvict() ([]Entry, error) {
	copied, err := among(a.dir, a.o.New)
	if err != nil {
		return nil, err
	}
	made, err := a.strangers(slices.Concat(a.o.Old, copied))
	if err != nil {
		return nil, err
	}
	systemLast(made)
	systemLast(copied)
	return append(made, copied...), nil
}

// systemLast puts the system tablespace last: a server locks it before it
// touches anything else, and so must meet it, with its lock, as long as
// anything of the same data is there.
func systemLast(entries []Entry) {
	i := slices.IndexFunc(entries, func(e Entry) bool { return e.Name == SystemTablespace })
	if i < 0 {
		return
	}
	system := entries[i]
	copy(entries[i:], entries[i+1:])
	entries[len(entries)-1] = system
}

// systemFirst puts it first, for the way in.
func systemFirst(entries []Entry) {
	systemLast(entries)
	slices.Reverse(entries)
}

// shift moves each entry from one directory to another, unless it is there.
func shift(from, to *os.File, entries []Entry) error {
	reached("checked")
	for _, e := range entries {
		if err := shiftOne(from, to, e); err != nil {
			return err
		}
		reached("moved")
	}
	if err := to.Sync(); err != nil {
		return err
	}
	reached("synced-one")
	return from.Sync()
}

func shiftOne(from, to *os.File, e Entry) error {
	if there, err := hasEntry(to, e); err != nil || there {
		return err
	}
	here, err := hasEntry(from, e)
	if err == nil && !here {
		err = fmt.Errorf("%w: %s with inode %d is neither in %s nor in %s", ErrOther, e.Name, e.Ino, from.Name(), to.Name())
	}
	if err != nil {
		return err
	}
	return move(from, to, e.Name)
}

// move brings an entry to another directory under its own name.
func move(from, to *os.File, name string) error {
	return rename(from, name, to, name)
}
