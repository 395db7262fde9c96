package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// BurnCPU starts count processes that use all the CPU they get, until stop is called.
func BurnCPU(count int) (stop func(), err error) {
	_, stop, err = startBurners(count)
	return stop, err
}

// startBurners starts count processes that each spin on a CPU. It returns their pids and a function that kills them.
func startBurners(count int) (pids []int, stop func(), err error) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	stop = func() {
		cancel()
		running.Wait()
	}

	for range count {
		// The loop also ends if this process is killed.
		cmd := newCommand(ctx, "sh", "-c", `while kill -0 "$PPID"; do :; done`)
		// The scheduler may share the CPU by session, and each server has its own.
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		if err := cmd.Start(); err != nil {
			stop()
			return nil, nil, fmt.Errorf("start a CPU burner: %w", err)
		}
		pids = append(pids, cmd.Process.Pid)
		running.Go(func() { _ = cmd.Wait() }) // it only exits when killed
	}
	return pids, stop, nil
}

// SaturateCPU has all processes of a node share a quarter of a core with four CPU burners, until stop
// is called. The rest of the machine is not slowed down. Only root can do this.
func (n *Node) SaturateCPU() (stop func() error, err error) {
	pids, err := n.cluster.findProcesses(n)
	if err != nil {
		return nil, err
	}
	burners, stopBurners, err := startBurners(4)
	if err != nil {
		return nil, err
	}

	group := n.cgroup("cpu")
	file := "cpu.cfs_quota_us"
	unlimited := "-1"
	if isCgroupV2() {
		file = "cpu.max"
		unlimited = "max"
	}

	stop = func() error {
		stopBurners()
		return group.set(file, unlimited)
	}
	const quota = "25000" // microseconds in each period of 100 ms
	if err := errors.Join(group.add(append(pids, burners...)...), group.set(file, quota)); err != nil {
		stopBurners()
		return nil, fmt.Errorf("%s: limit the CPU: %w", n.Name, err)
	}
	return stop, nil
}

var throttledPeriods = regexp.MustCompile(`nr_throttled (\d+)`)

// CPUSaturatedFor is the total length of the periods in which the node used up the quota of SaturateCPU.
func (n *Node) CPUSaturatedFor() (time.Duration, error) {
	stat, err := os.ReadFile(filepath.Join(string(n.cgroup("cpu")), "cpu.stat"))
	if err != nil {
		return 0, err
	}
	match := throttledPeriods.FindSubmatch(stat)
	if match == nil {
		return 0, fmt.Errorf("%s: cpu.stat has no nr_throttled", n.Name)
	}
	periods, err := strconv.Atoi(string(match[1]))
	return time.Duration(periods) * 100 * time.Millisecond, err
}

// ThrottleWrites limits how fast the running mysqld writes to the node's loopback disk, until stop is called.
func (n *Node) ThrottleWrites(bytesPerSecond int) (stop func() error, err error) {
	dir, err := os.Open(n.dir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	var stat unix.Stat_t
	if unix.Fstat(int(dir.Fd()), &stat) != nil || !storedInImage(dir, n.diskImage()) {
		return nil, fmt.Errorf("%s: throttle writes: %w", n.Name, errNoOwnDisk)
	}
	pid := n.PID(Mysqld)
	if pid == 0 {
		return nil, fmt.Errorf("%s: throttle writes: mysqld is not running", n.Name)
	}

	group := n.cgroup("blkio")
	device := fmt.Sprintf("%d:%d ", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	file := "blkio.throttle.write_bps_device"
	unlimited := "0"
	if isCgroupV2() {
		file = "io.max"
		unlimited = "max"
		device += "wbps="
	}
	if err := errors.Join(group.add(pid), group.set(file, device+strconv.Itoa(bytesPerSecond))); err != nil {
		return nil, fmt.Errorf("%s: throttle writes: %w", n.Name, err)
	}
	return func() error { return group.set(file, device+unlimited) }, nil
}

const cgroupRoot = "/sys/fs/cgroup"

func isCgroupV2() bool { return exists(filepath.Join(cgroupRoot, "cgroup.controllers")) }

// cgroup is the directory of a control group.
type cgroup string

// cgroup returns the node's own control group for a cgroup v1 controller. v2 has one for all controllers.
func (n *Node) cgroup(controller string) cgroup {
	if isCgroupV2() {
		controller = ""
	}
	return cgroup(filepath.Join(cgroupRoot, controller, fmt.Sprintf("resilver-lab-%d-%s", n.cluster.setup.Subnet, n.Name)))
}

// add creates the group if necessary, and moves processes into it.
func (g cgroup) add(pids ...int) error {
	if err := os.Mkdir(string(g), 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	for _, pid := range pids {
		if err := g.set("cgroup.procs", strconv.Itoa(pid)); err != nil && !errors.Is(err, unix.ESRCH) {
			return err
		}
	}
	return nil
}

func (g cgroup) set(file, value string) error {
	return os.WriteFile(filepath.Join(string(g), file), []byte(value), 0o644)
}

// removeCgroups removes the control groups of a node whose processes were killed.
func (n *Node) removeCgroups(ctx context.Context) error {
	if !n.cluster.users.isRoot || otherSubnetOwner(n.cluster.setup.Subnet, n.cluster.Dir) != "" {
		return nil
	}
	return WaitFor(ctx, 30*time.Second, n.Name+"'s cgroups to be empty", func(context.Context) (bool, string) {
		for _, controller := range []string{"cpu", "blkio"} {
			if dir := string(n.cgroup(controller)); exists(dir) {
				if err := os.Remove(dir); err != nil {
					return false, err.Error()
				}
			}
		}
		return true, ""
	})
}
