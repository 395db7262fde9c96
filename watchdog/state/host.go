package state

import (
	"strings"
)

// HostStatus is what file systems and the service manager report. It is collected when mysqld does not
// answer, or when a disk could be causing a fault.
type HostStatus struct {
	Disks []Disk // file systems that may be the cause
	// Service is nil if the service manager was not queried or did not answer.
	Service *ServiceStatus
}

// Disk is a file system that the server cannot write to.
type Disk struct {
	Path         string   // one of mysqld's directories on the file system
	Contents     []string // what mysqld stores there, such as relay logs
	Free         int64    // bytes available to users other than root
	Size         int64    // bytes
	NoInodes     bool
	ReadOnly     bool
	Unresponsive bool // even the query for free space hangs
}

// ServiceStatus is the service manager's view of a mysqld that does not answer.
type ServiceStatus struct {
	PID            int    // 0 if no process is running
	Held           bool   // resilver keeps mysqld stopped for a rebuild
	ShutdownReason string `json:"Left"`    // how an operator shut it down, if one did
	StartRefusal   string `json:"Refused"` // why a pre-start check fails
	OutOfMemory    bool   // killed by the kernel's out-of-memory killer
	Crashes        int    `json:"Deaths"` // consecutive exits shortly after starting
	LastExit       string
	LoggedErrors   string `json:"Said"` // errors logged since the last start
}

// condition returns the condition that describes this faulty file system. One without any other fault is reported as
// full.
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
		c.Free = d.Free
		c.Size = d.Size
	}
	return c
}

// diskConditions returns one condition per faulty file system. s may be nil.
func (s *HostStatus) diskConditions() []Condition {
	if s == nil {
		return nil
	}

	var found []Condition
	for _, disk := range s.Disks {
		found = append(found, disk.condition())
	}
	return found
}

// explainDown uses the service manager's status to say more precisely why mysqld is down, such as a crash or too little
// memory. It returns the given condition unchanged if that status explains nothing. s may be nil.
func (s *HostStatus) explainDown(down Condition) Condition {
	if s == nil || s.Service == nil {
		return down
	}

	service := s.Service
	switch {
	case service.StartRefusal != "":
		return Condition{ID: StartRefused, Quoted: WholeLine(service.StartRefusal)}
	case service.OutOfMemory:
		return Condition{ID: OutOfMemory}
	case service.PID == 0 && service.Held:
		return Condition{ID: StoppedForRebuild}
	case service.PID == 0 && service.ShutdownReason != "":
		return Condition{ID: ShutDown, Object: service.ShutdownReason}
	case service.Crashes > 1:
		return Condition{ID: ServerCrashed, Object: service.LastExit, N: service.Crashes, Quoted: WholeLine(service.LoggedErrors)}
	case service.PID != 0:
		down.ID = NotListening
		down.N = service.PID
	case service.LastExit != "":
		return Condition{ID: ServerCrashed, Object: service.LastExit, Quoted: WholeLine(service.LoggedErrors)}
	}
	return down
}

// NeedsHostStatus reports whether the sidecar should check the host's disks and service manager to explain this probe.
// That is so if mysqld is down or hung, or if a replication thread has an error that a full disk can cause. It is
// always true for a primary, where a full disk shows only as waiting clients.
func (o *Observation) NeedsHostStatus() bool {
	if !o.Reachable {
		return o.Failure == FailureDown || o.Failure == FailureHung
	}
	if o.Source() == nil {
		return o.Writable()
	}
	faults := threadFaults(o.Flavor, o.Source())
	return len(faults) > 0 && faults[0].Is(FileFault)
}
