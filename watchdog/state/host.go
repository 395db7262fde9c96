package state

import (
	"strings"
)

// HostStatus are what file systems and the manager of a server tell of it while it does
// not answer, or while a thread stands at something that a disk can bring about.
type HostStatus struct {
	Disks []Disk // those that may be why
	// Service is what its manager says; nil where it was not asked, or does not answer.
	Service *ServiceStatus
}

// Disk is a file system that the server cannot write to.
type Disk struct {
	Path         string   // a directory of the server's on it
	Contents     []string // what the server keeps there, such as relay logs
	Free, Size   int64    // in bytes, for who is not root
	NoInodes     bool     // it takes no further file
	ReadOnly     bool
	Unresponsive bool // it does not even say how much is free
}

// ServiceStatus is a server that does not answer, as its manager sees it.
type ServiceStatus struct {
	PID            int    // of the process that runs all the same; 0: none
	Held           bool   // resilver keeps it down, for a rebuild
	ShutdownReason string `json:"Left"`    // how an operator has shut it down, empty: nobody did
	StartRefusal   string `json:"Refused"` // why it is not let start
	OutOfMemory    bool   // the kernel killed it for want of memory
	Crashes        int    `json:"Deaths"` // how often in a row it ended soon after its start
	LastExit       string
	LoggedErrors   string `json:"Said"` // the errors that it logged after its last start
}

func (d *Disk) condition() Condition {
	c := Condition{ID: DiskFull, Path: d.Path, Object: strings.Join(d.Contents, ", ")}
	switch {
	case d.Unresponsive:
		c.ID = DiskUnresponsive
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
func (s *HostStatus) disks() (is []Condition) {
	for i := 0; s != nil && i < len(s.Disks); i++ {
		is = append(is, s.Disks[i].condition())
	}
	return is
}

// managed is the condition of a server that is down, by what its manager says.
func (s *HostStatus) managed(down Condition) Condition {
	if s == nil || s.Service == nil {
		return down
	}
	switch m := s.Service; {
	case m.StartRefusal != "":
		return Condition{ID: StartRefused, Quoted: OneLine(m.StartRefusal)}
	case m.OutOfMemory:
		return Condition{ID: OutOfMemory}
	case m.PID == 0 && m.Held:
		return Condition{ID: StoppedForRebuild}
	case m.PID == 0 && m.ShutdownReason != "":
		return Condition{ID: ShutDown, Object: m.ShutdownReason}
	case m.Crashes > 1:
		return Condition{ID: ServerCrashed, Object: m.LastExit, N: m.Crashes, Quoted: OneLine(m.LoggedErrors)}
	case m.PID != 0:
		down.ID, down.N = NotListening, m.PID
	case m.LastExit != "":
		return Condition{ID: ServerCrashed, Object: m.LastExit, Quoted: OneLine(m.LoggedErrors)}
	}
	return down
}

// NeedsHostStatus says that what surrounds the server may tell more than it does itself: it is
// down, or hangs, or a thread stands at what a full disk can bring about. A primary has no
// thread that would show it: only its clients wait.
func (o *Observation) NeedsHostStatus() bool {
	if !o.Reachable {
		return o.Failure == FailureDown || o.Failure == FailureHung
	}
	if o.Source() == nil {
		return o.Writable()
	}
	faults := threads(o.Flavor, o.Source())
	return len(faults) > 0 && faults[0].Is(FileFault)
}
