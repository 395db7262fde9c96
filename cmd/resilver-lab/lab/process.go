package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Program is one of the programs of a node.
type Program string

// The programs of a node. The supervisor owns mysqld.
const (
	Mysqld     Program = "mysqld"
	Sidecar    Program = "sidecar"
	Supervisor Program = "supervise"
)

// FreezeProcesses stops all of the node's programs with SIGSTOP. Its kernel keeps accepting connections.
func (n *Node) FreezeProcesses() error {
	n.cluster.hangInjected.Store(true)
	return n.signalAll(syscall.SIGSTOP)
}

// ThawProcesses undoes FreezeProcesses.
func (n *Node) ThawProcesses() error { return n.signalAll(syscall.SIGCONT) }

func (n *Node) signalAll(sig syscall.Signal) error {
	return errors.Join(n.Signal(Sidecar, sig), n.Signal(Supervisor, sig), n.Signal(Mysqld, sig))
}

func (n *Node) pidFile(p Program) string {
	switch p {
	case Mysqld:
		return n.MysqldPIDFile
	case Sidecar:
		return n.SidecarPIDFile
	default:
		return filepath.Join(n.dir, "sidecar", "supervise.pid")
	}
}

// PID returns the process id of a program, 0 where it does not run. A pid
// file that outlived its process, even one whose number is in use again, is
// recognised: the command line must name a file of this node.
func (n *Node) PID(p Program) int {
	text, err := os.ReadFile(n.pidFile(p))
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 1 || !isAlive(pid) {
		return 0
	}
	if !slices.ContainsFunc(commandLineAfterExec(pid), n.isFileNamedIn) {
		return 0
	}
	return pid
}

// isFileNamedIn reports whether a command-line argument contains the path of one of this node's files.
func (n *Node) isFileNamedIn(arg string) bool { return strings.Contains(arg, n.dir+"/") }

// commandLine returns the arguments of a process, or nil if it has exited.
func commandLine(pid int) []string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || len(text) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
}

// commandLineAfterExec is like commandLine, for a process that may have just been started. It waits, because the kernel
// shows an empty command line until exec has finished.
func commandLineAfterExec(pid int) []string {
	deadline := time.Now().Add(2 * time.Second)
	for {
		args := commandLine(pid)
		if len(args) > 0 || !isAlive(pid) || time.Now().After(deadline) {
			return args
		}
		time.Sleep(time.Millisecond)
	}
}

// isAlive reports whether a process exists and is not a zombie.
func isAlive(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	_, after, ok := bytes.Cut(stat, []byte(") "))
	return ok && len(after) > 0 && after[0] != 'Z' && after[0] != 'X'
}

// startDetached starts a program that stays when the lab's own process ends: in a
// session of its own, its output appended to a log. ended is called when it
// ends, if that is while the lab's process lives.
func startDetached(argv, env []string, logFile, pidFile string, ended func()) (err error) {
	log, err := os.OpenFile(logFile, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Dir, cmd.Stdout, cmd.Stderr = "/", log, log
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "LANG=C.UTF-8"}
	if race, ok := os.LookupEnv("GORACE"); ok { // of a resilver with the race detector
		cmd.Env = append(cmd.Env, "GORACE="+race)
	}
	cmd.Env = append(cmd.Env, env...)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", filepath.Base(argv[0]), err)
	}
	go func() {
		_ = cmd.Wait() // so that it leaves no zombie; how it ended is in its log
		ended()
	}()
	if pidFile == "" {
		return nil
	}
	if err := os.WriteFile(pidFile, []byte(strconv.Itoa(cmd.Process.Pid)+"\n"), 0o644); err != nil {
		return errors.Join(err, cmd.Process.Kill())
	}
	return nil
}

// Signal sends a signal to a program that runs.
func (n *Node) Signal(p Program, sig syscall.Signal) error {
	pid := n.PID(p)
	if pid == 0 {
		return n.notRunningError(p)
	}
	return sendSignal(pid, sig)
}

func (n *Node) notRunningError(p Program) error {
	if n.IsArbiter() && p != Sidecar {
		return fmt.Errorf("%s has no %s process: an arbiter runs only a %s", n.Name, p, Sidecar)
	}
	return fmt.Errorf("%s: %s is not running", n.Name, p)
}

// sendSignal sends a signal to a process. It is not an error if the process has already exited.
func sendSignal(pid int, sig syscall.Signal) error {
	if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal process %d: %w", pid, err)
	}
	return nil
}

// Kill ends a program with SIGKILL and waits until it is gone.
func (n *Node) Kill(ctx context.Context, p Program) error {
	if n.PID(p) == 0 {
		return n.notRunningError(p)
	}
	return n.stopProgram(ctx, p, 0)
}

// Die ends all that runs on a node at once, as a power cut does.
func (n *Node) Die() error {
	for _, p := range []Program{Sidecar, Supervisor, Mysqld} {
		if pid := n.PID(p); pid != 0 { // mysqld may end with its supervisor
			if err := sendSignal(pid, syscall.SIGKILL); err != nil {
				return err
			}
		}
	}
	return nil
}

// stopProgram asks a program to stop and kills it after the grace; nothing to do
// where it does not run.
func (n *Node) stopProgram(ctx context.Context, p Program, grace time.Duration) error {
	pid := n.PID(p)
	if pid == 0 {
		return nil
	}
	if grace > 0 {
		if err := sendSignal(pid, syscall.SIGTERM); err != nil {
			return err
		}
		if n.waitForExit(ctx, pid, p, grace) == nil {
			return nil
		}
	}
	if err := sendSignal(pid, syscall.SIGKILL); err != nil {
		return err
	}
	return n.waitForExit(ctx, pid, p, 30*time.Second)
}

func (n *Node) waitForExit(ctx context.Context, pid int, p Program, within time.Duration) error {
	return WaitFor(ctx, within, fmt.Sprintf("%s on %s to exit", p, n.Name), func(context.Context) (bool, string) {
		return !isAlive(pid), fmt.Sprintf("process %d is still running", pid)
	})
}

// findProcesses are processes of these nodes beyond their pid files: private mysqlds
// of a rebuild, children of a sidecar that was killed.
func (c *Cluster) findProcesses(nodes ...*Node) ([]int, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var pids []int
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil || pid == os.Getpid() || !isAlive(pid) {
			continue
		}
		if args := commandLine(pid); c.isProgramOf(args, nodes) {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// isProgramOf says whether a command line is that of a server, tool or sidecar of one
// of these nodes: never an editor or a pager that shows one of its files.
func (c *Cluster) isProgramOf(args []string, nodes []*Node) bool {
	programs := []string{"mysqld", "mariadbd", "mariadb-backup", "mbstream"}
	ours := func(arg string) bool { return slices.Contains(programs, filepath.Base(arg)) }
	named := func(n *Node) bool { return slices.ContainsFunc(args, n.isFileNamedIn) }
	return len(args) > 0 && (args[0] == c.setup.Resilver || slices.ContainsFunc(args, ours)) && slices.ContainsFunc(nodes, named)
}

// killAllProcesses kills every process that findProcesses finds for these nodes, and waits until none is left.
func (c *Cluster) killAllProcesses(ctx context.Context, nodes ...*Node) error {
	return WaitFor(ctx, 30*time.Second, "the lab's processes to exit", func(context.Context) (bool, string) {
		pids, err := c.findProcesses(nodes...)
		if err != nil {
			return false, err.Error()
		}
		for _, pid := range pids {
			if err := sendSignal(pid, syscall.SIGKILL); err != nil {
				return false, err.Error()
			}
		}
		return len(pids) == 0, fmt.Sprintf("processes %v are still running", pids)
	})
}

// newCommand prepares a command that the caller waits for. It runs in its own process group, which is killed when ctx
// is cancelled.
func newCommand(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 2 * time.Second
	return cmd
}

// runCommand runs a program and returns what it printed; its last words on
// stderr are part of the error.
func runCommand(ctx context.Context, program string, args ...string) ([]byte, error) {
	cmd := newCommand(ctx, program, args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		return out.Bytes(), fmt.Errorf("%s: %w: %s", program, err, lastLines(errs.String(), 5))
	}
	return out.Bytes(), nil
}

// lastLines returns the last n lines of text.
func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// tailFile returns the last n lines of a file, or the error message if it cannot be read.
func tailFile(path string, n int) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return lastLines(string(text), n)
}
