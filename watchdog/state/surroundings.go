package state

import (
	"fmt"
	"strings"

	"resilver/config/size"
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

// words say what is wrong with the file system.
func (d *Disk) words() string {
	at := fmt.Sprintf("the file system of %s (%s) ", d.Path, strings.Join(d.Holds, ", "))
	switch {
	case d.Silent:
		return at + "does not answer"
	case d.ReadOnly:
		return at + "is read-only"
	case d.NoInodes:
		return at + "takes no further file: it has no inode left"
	}
	return at + fmt.Sprintf("is full: %s free of %s", size.Text(d.Free), size.Text(d.Size))
}

func (d *Disk) condition() ID {
	switch {
	case d.Silent:
		return DiskSilent
	case d.ReadOnly:
		return DiskReadOnly
	}
	return DiskFull
}

// disk is the gravest condition of the file systems, empty for none.
func (s *Surroundings) disk() (gravest ID) {
	for i := 0; s != nil && i < len(s.Disks); i++ {
		if id := s.Disks[i].condition(); gravest == "" || id.gravity() > gravest.gravity() {
			gravest = id
		}
	}
	return gravest
}

func (s *Surroundings) diskWords() string {
	var all []string
	for i := range s.Disks {
		all = append(all, s.Disks[i].words())
	}
	return strings.Join(all, "; ")
}

// managed is the condition of a dead server, by what its manager says.
func (s *Surroundings) managed() ID {
	if s == nil || s.Manager == nil {
		return ServerDown
	}
	switch m := s.Manager; {
	case m.Refused != "":
		return StartRefused
	case m.OutOfMemory:
		return OutOfMemory
	case m.PID == 0 && (m.Held || m.Left != ""):
	case m.Deaths > 1 || m.PID == 0 && m.LastExit != "":
		return ServerDies
	}
	return ServerDown
}

// managerWords say why a server is in that condition, with what others say and without.
func (s *Surroundings) managerWords(c Condition) (detail, plain string) {
	m, said := &Managed{}, ""
	if s != nil && s.Manager != nil {
		m = s.Manager
	}
	switch {
	case c.ID == StartRefused:
		plain, said = "mysqld is not let start", m.Refused
	case c.ID == OutOfMemory:
		plain = "the kernel killed mysqld for want of memory"
	case c.ID == ServerDies:
		plain, said = m.died(), m.Said
	case m.PID != 0:
		plain, said = fmt.Sprintf("mysqld runs as process %d and does not answer: wait where it is still starting, else correct mysql.socket", m.PID), c.Quoted
	case m.Held:
		plain = "mysqld is held down for a rebuild"
	case m.Left != "":
		plain = "mysqld is down: " + m.Left
	default:
		return Short(Short(c.Quoted) + "; is mysqld up, and mysql.socket right?"), "mysqld does not answer"
	}
	if said == "" {
		return plain, plain
	}
	return Short(plain + "; " + said), plain
}

func (m *Managed) died() string {
	words := "mysqld ended by itself"
	if m.LastExit != "" {
		words += " (" + m.LastExit + ")"
	}
	if m.Deaths > 1 {
		words += fmt.Sprintf(", %d times in a row", m.Deaths)
	}
	return words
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
