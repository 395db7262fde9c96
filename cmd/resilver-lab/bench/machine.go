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

// Machine describes the host on which a benchmark ran.
type Machine struct {
	Kernel    string  `json:"kernel"`
	System    string  `json:"system"` // the operating system's distribution
	Processor string  `json:"processor"`
	Cores     int     `json:"cores"`
	Memory    float64 `json:"memory_bytes"`
	// Disk is the device and file system of the datadirs.
	Disk string `json:"disk"`
	// Load is the one-minute load average. It includes both unrelated work and the start of the benchmark's cluster.
	Load float64 `json:"load,omitempty"`
	// DiskWriteSpeed is the disk's speed in bytes per second, measured by writing and syncing a file of 256 MiB.
	DiskWriteSpeed float64 `json:"disk_writes"`
}

// describeMachine describes this host and the disk that holds dir. Fields that cannot be determined stay empty.
func describeMachine(dir string) (Machine, error) {
	machine := Machine{
		Cores:  runtime.NumCPU(),
		Disk:   describeDisk(dir),
		Kernel: commandOutput("uname", "-srm"),
		System: commandOutput("sh", "-c", `. /etc/os-release && echo "$PRETTY_NAME"`),
	}

	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return machine, fmt.Errorf("read host information: %w", err)
	}
	if cpus, err := proc.CPUInfo(); err == nil && len(cpus) > 0 {
		machine.Processor = cpus[0].ModelName
	}
	if memory, err := proc.Meminfo(); err == nil && memory.MemTotalBytes != nil {
		machine.Memory = float64(*memory.MemTotalBytes)
	}
	if load, err := proc.LoadAvg(); err == nil {
		machine.Load = load.Load1
	}

	machine.DiskWriteSpeed, err = measureWriteSpeed(dir)
	return machine, err
}

// commandOutput runs a program, and returns its standard output as one line. It ignores errors.
func commandOutput(program string, args ...string) string {
	output, _ := exec.Command(program, args...).Output()
	return strings.Join(strings.Fields(string(output)), " ")
}

// describeDisk returns the device and the file system type of dir, such as "/dev/vda, ext4".
func describeDisk(dir string) string {
	output := commandOutput("findmnt", "--noheadings", "--nofsroot", "--output", "SOURCE,FSTYPE", "--target", dir)
	return strings.ReplaceAll(output, " ", ", ")
}

// measureWriteSpeed times the writing and syncing of a temporary file in dir.
func measureWriteSpeed(dir string) (bytesPerSecond float64, err error) {
	const size = 256 << 20
	file, err := os.CreateTemp(dir, "speed-")
	if err != nil {
		return 0, fmt.Errorf("measure disk speed: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close(), os.Remove(file.Name())) }()

	block := make([]byte, 1<<20)
	start := time.Now()
	for range size / len(block) {
		if _, err := file.Write(block); err != nil {
			return 0, fmt.Errorf("measure disk speed: %w", err)
		}
	}
	if err := file.Sync(); err != nil {
		return 0, fmt.Errorf("measure disk speed: %w", err)
	}
	return size / time.Since(start).Seconds(), nil
}
