package bench

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

// Machine is where a run took place.
type Machine struct {
	Kernel    string  `json:"kernel"`
	System    string  `json:"system"`
	Processor string  `json:"processor"`
	Cores     int     `json:"cores"`
	Memory    float64 `json:"memory_bytes"`
	// Disk is the device and file system of the datadirs, Writes how fast it
	// took one file of 256 MiB and a sync, in bytes a second.
	Disk string `json:"disk"`
	// Load is how many processes wanted to run, over the last minute: what else
	// the machine did, and what was begun here.
	Load   float64 `json:"load,omitempty"`
	Writes float64 `json:"disk_writes"`
}

// describeMachine describes this machine, and the disk beneath dir. What cannot be told is empty.
func describeMachine(dir string) (Machine, error) {
	m := Machine{Cores: runtime.NumCPU(), Disk: describeDisk(dir), Kernel: commandOutput("uname", "-srm"), System: commandOutput("sh", "-c", `. /etc/os-release && echo "$PRETTY_NAME"`)}
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return m, fmt.Errorf("read host information: %w", err)
	}
	if cpus, err := proc.CPUInfo(); err == nil && len(cpus) > 0 {
		m.Processor = cpus[0].ModelName
	}
	if memory, err := proc.Meminfo(); err == nil && memory.MemTotalBytes != nil {
		m.Memory = float64(*memory.MemTotalBytes)
	}
	if load, err := proc.LoadAvg(); err == nil {
		m.Load = load.Load1
	}
	m.Writes, err = measureWriteSpeed(dir)
	return m, err
}

// commandOutput is what a program prints, in one line.
func commandOutput(program string, args ...string) string {
	out, _ := exec.Command(program, args...).Output()
	return strings.Join(strings.Fields(string(out)), " ")
}

// describeDisk is the device and file system that a directory lies on.
func describeDisk(dir string) string {
	return strings.ReplaceAll(commandOutput("findmnt", "--noheadings", "--nofsroot", "--output", "SOURCE,FSTYPE", "--target", dir), " ", ", ")
}

// measureWriteSpeed writes a file and syncs it.
func measureWriteSpeed(dir string) (speed float64, err error) {
	const size = 256 << 20
	file, err := os.CreateTemp(dir, "speed-")
	if err != nil {
		return 0, fmt.Errorf("measure disk speed: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close(), os.Remove(file.Name())) }()
	block := make([]byte, 1<<20)
	began := time.Now()
	for range size / len(block) {
		if _, err := file.Write(block); err != nil {
			return 0, fmt.Errorf("measure disk speed: %w", err)
		}
	}
	if err := file.Sync(); err != nil {
		return 0, fmt.Errorf("measure disk speed: %w", err)
	}
	return size / time.Since(began).Seconds(), nil
}
