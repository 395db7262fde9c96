package datadir

import (
	"errors"
	"slices"
)

// Swap is the live datadir and the copy that takes its place, with what the
// server keeps elsewhere. Everything is told by inode: a process that finds it
// half done does the rest, in either direction.
type Swap struct {
	ID      string // of the rebuild
	Live    Ref    // the datadir in service before the swap
	Copy    Ref    // zero: there is none yet
	Outside []Outside
}

// ByEntry is the datadir where it is moved entry by entry, nil where it is
// exchanged at once.
func ByEntry(outside []Outside) *Outside {
	if len(outside) > 0 && outside[0].Whole {
		return &outside[0]
	}
	return nil
}

// State says whether the swap has taken place.
func (s Swap) State() (State, error) {
	if s.Copy.Ino == 0 {
		return NotYet, nil
	}
	if whole := ByEntry(s.Outside); whole != nil {
		return whole.State()
	}
	if live, err := RefOf(s.Live.Path); err == nil && live.Same(s.Live) {
		return NotYet, nil
	} else if err == nil && live.Same(s.Copy) {
		return Done, nil
	}
	return Exchanged(s.Live, s.Copy)
}

// Forward puts the copy in the place of the old data: the datadir by one
// atomic exchange, and in between what lies elsewhere, entry by entry: old
// entries out first, new ones in last, so that no old binary log ever lies
// beside new data. A datadir that is a mount point goes entry by entry too. The
// old entries are given to note before the first of them is moved, and at is
// told how far it is.
func (s Swap) Forward(note func(listed []Outside) error, at func(point string)) error {
	listed, err := s.list()
	if err != nil {
		return err
	}
	if listed != nil {
		if err := note(listed); err != nil {
			return err
		}
		s.Outside = listed
	}
	for i := range s.Outside {
		if i > 0 {
			at("swap.moving-out")
		}
		if err := s.Outside[i].MoveOut(s.ID); err != nil {
			return err
		}
	}
	at("swap.moved-out")
	if err := s.exchange(); err != nil {
		return err
	}
	at("swap.exchanged")
	for i := range s.Outside {
		if i > 0 {
			at("swap.moving-in")
		}
		if err := s.Outside[i].MoveIn(); err != nil {
			return err
		}
	}
	at("swap.moved-in")
	return nil
}

// list finds the old entries elsewhere, nil where they are known already.
func (s Swap) list() ([]Outside, error) {
	if !slices.ContainsFunc(s.Outside, func(o Outside) bool { return !o.Listed }) {
		return nil, nil
	}
	state, err := s.State()
	if err != nil {
		return nil, err
	}
	if state != NotYet {
		return nil, errors.New("the datadir was exchanged before the old entries elsewhere were listed")
	}
	listed := slices.Clone(s.Outside)
	for i := range listed {
		if err := listed[i].List(); err != nil {
			return nil, err
		}
	}
	return listed, nil
}

// exchange puts the copy in the datadir's place. The copy carries the marker
// too, until the server is to start: no process may boot either directory in
// between. One that is moved entry by entry has it all the while.
func (s Swap) exchange() error {
	if whole := ByEntry(s.Outside); whole != nil {
		if err := s.mark(s.Live); err != nil {
			return err
		}
		return whole.MoveIn()
	}
	state, err := Exchanged(s.Live, s.Copy)
	if err != nil {
		return err
	}
	if state == NotYet {
		if err := s.mark(s.Copy); err != nil {
			return err
		}
	}
	_, err = Exchange(s.Live, s.Copy)
	return err
}

func (s Swap) mark(dir Ref) error { return Mark(dir.Path, "rebuild "+s.ID) }

// Back undoes Forward once the new server has ended. Its entries are taken away
// before anything old is back, those of the datadir last: until then it is known
// what is left to do. No server may start on what there is in between.
func (s Swap) Back() error {
	if err := s.evict(); err != nil {
		return err
	}
	if ByEntry(s.Outside) == nil {
		if _, err := Exchange(Undo(s.Live, s.Copy)); err != nil {
			return err
		}
	}
	return s.MoveOldOutsideBack()
}

func (s Swap) evict() error {
	if err := s.mark(s.Live); err != nil {
		return err
	}
	for i := range slices.Backward(s.Outside) {
		if err := s.Outside[i].Evict(); err != nil {
			return err
		}
	}
	return nil
}

// MoveOldOutsideBack brings the old server's entries elsewhere back, where they were moved
// away; the old datadir is in its place.
func (s Swap) MoveOldOutsideBack() error {
	for i := range s.Outside {
		if err := s.Outside[i].MoveOldBack(s.ID); err != nil {
			return err
		}
	}
	return nil
}
