package state

import (
	"strings"
)

// Surroundings are what file systems and the manager of a server tell of it while it does
// not answer, or while a thread stands at something that a disk can bring about.
type Surroundings struct {
	Disks []Disk // those that may be why
	// Manager is what its manager says; nil where it was not asked, or does not answer.
	Manager *Managed
}

// Disk is a file system that the server cannot write to.
type Disk struct {
	Path       string   // a directory of the server's on it
	Holds      []string // what the server keeps there, such as relay logs
	Free, Size int64    // in bytes, for who is not root
	NoInodes   bool     // it takes no further file
	ReadOnly   bool
	Silent     bool // it does not even say how much is free
}

// Managed is a server that does not answer, as its manager sees it.
type Managed struct {
	PID         int    // of the process that runs all the same; 0: none
	Held        bool   // resilver keeps it down, for a rebuild
	Left        string // how an operator has shut it down, empty: nobody did
	Refused     string // why it is not let start
	OutOfMemory bool   // the kernel killed it for want of memory
	Deaths      int    // how often in a row it ended soon after its start
	LastExit    string
	Said        string // the errors that it logged after its last start
}

func (d *Disk) condition() Condition {
	c := Condition{ID: DiskFull, Path: d.Path, Object: strings.Join(d.Holds, ", ")}
	switch {
	case d.Silent:
		c.ID = DiskSilent
	case d.ReadOnly:
		c.ID = DiskReadOnly
	case d.NoInodes:
		c.ID = NoInodes
	default:
		c.Free, c.Size = d.Free, d.Size
	}
	return c
}

// disks are the conditions of the file systems, one for each.
func (s *Surroundings) disks() (is []Condition) {
	for i := 0; s != nil && i < len(s.Disks); i++ {
		is = append(is, s.Disks[i].condition())
	}
	return is
}

// managed is the condition of a server that is down, by what its manager says.
func (s *Surroundings) managed(down Condition) Condition {
	if s == nil || s.Manager == nil {
		return down
	}
	switch m := s.Manager; {
	case m.Refused != "":
		return Condition{ID: StartRefused, Quoted: Short(m.Refused)}
	case m.OutOfMemory:
		return Condition{ID: OutOfMemory}
	case m.PID == 0 && m.Held:
		return Condition{ID: HeldDown}
	case m.PID == 0 && m.Left != "":
		return Condition{ID: ShutDown, Object: m.Left}
	case m.Deaths > 1:
		return Condition{ID: ServerDies, Object: m.LastExit, N: m.Deaths, Quoted: Short(m.Said)}
	case m.PID != 0:
		down.ID, down.N = NotListening, m.PID
	case m.LastExit != "":
		return Condition{ID: ServerDies, Object: m.LastExit, Quoted: Short(m.Said)}
	}
	return down
}

// Puzzling says that what surrounds the server may tell more than it does itself: it is
// down, or hangs, or a thread stands at what a full disk can bring about. A primary has no
// thread that would show it: only its clients wait.
func (o *Observation) Puzzling() bool {
	if !o.Reachable {
		return o.Trouble == TroubleDown || o.Trouble == TroubleHung
	}
	if o.Source() == nil {
		return o.Writable()
	}
	faults := threads(o.Flavor, o.Source())
	return len(faults) > 0 && faults[0].Is(OfFiles)
}
