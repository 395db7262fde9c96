package watchdog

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

func (d *Disk) reason() string {
	switch {
	case d.Silent:
		return ReasonDiskSilent
	case d.ReadOnly:
		return ReasonDiskReadOnly
	}
	return ReasonDiskFull
}

// disk is the verdict that file systems call for, the gravest first; false for none.
func (s *Surroundings) disk() (v verdict, found bool) {
	if s == nil {
		return v, false
	}
	var all []string
	for i := range s.Disks {
		d := &s.Disks[i]
		if all = append(all, d.words()); gravity(d.reason()) > gravity(v.reason) {
			v.reason = d.reason()
		}
	}
	if len(all) == 0 {
		return v, false
	}
	return plain(rowOfReason(v.reason).class, v.reason, strings.Join(all, "; ")), true
}

// managed is the verdict on a dead server that its manager calls for; false for none.
// Silence is how it does not answer.
func (s *Surroundings) managed(silence string) (v verdict, found bool) {
	if s == nil || s.Manager == nil {
		return v, false
	}
	of := func(reason, words, said string) (verdict, bool) {
		v := plain(ClassUnreachable, reason, words)
		if said != "" {
			v = v.quoting(words + "; " + said)
		}
		return v, true
	}
	switch m := s.Manager; {
	case m.Refused != "":
		return of(ReasonStartRefused, "mysqld is not let start", m.Refused)
	case m.OutOfMemory:
		return of(ReasonOutOfMemory, "the kernel killed mysqld for want of memory", "")
	case m.PID == 0 && m.Held:
		return of(ReasonServerDown, "mysqld is held down for a rebuild", "")
	case m.PID == 0 && m.Left != "":
		return of(ReasonServerDown, "mysqld is down: "+m.Left, "")
	case m.Deaths > 1 || m.PID == 0 && m.LastExit != "":
		return of(ReasonServerDies, m.died(), m.Said)
	case m.PID != 0:
		return of(ReasonServerDown, fmt.Sprintf("mysqld runs as process %d and does not answer: wait where it is still starting, else correct mysql.socket", m.PID), silence)
	}
	return v, false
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
	return AboutFiles(judgeSource(o.Source(), o.Flavor).reason)
}
