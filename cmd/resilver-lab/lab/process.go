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

func (n *Node) pidFile(program Program) string {
	switch program {
	case Mysqld:
		return n.MysqldPIDFile
	case Sidecar:
		return n.SidecarPIDFile
	default:
		return filepath.Join(n.dir, "sidecar", "supervise.pid")
	}
}

// PID returns the process id of one of the node's programs, or 0 if it is not running. It recognises a stale pid file,
// even if the pid has been reused, because the process's command line must name one of this node's files.
func (n *Node) PID(program Program) int {
	text, err := os.ReadFile(n.pidFile(program))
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

	// The state follows the program's name, which is in parentheses. Z means zombie, and X means dead.
	_, state, ok := bytes.Cut(stat, []byte(") "))
	return ok && len(state) > 0 && state[0] != 'Z' && state[0] != 'X'
}

// startDetached starts a program in its own session, so that it outlives this process. It appends the program's output
// to logFile, and writes its pid to pidFile unless that is empty. onExit is called if the program exits while this
// process is still running.
func startDetached(argv, extraEnv []string, logFile, pidFile string, onExit func()) (err error) {
	log, err := os.OpenFile(logFile, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Dir = "/"
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "LANG=C.UTF-8"}
	if raceOptions, ok := os.LookupEnv("GORACE"); ok { // for a resilver that is built with the race detector
		cmd.Env = append(cmd.Env, "GORACE="+raceOptions)
	}
	cmd.Env = append(cmd.Env, extraEnv...)

	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", filepath.Base(argv[0]), err)
	}
	go func() {
		_ = cmd.Wait() // this only reaps the process; its log says why it exited
		onExit()
	}()

	if pidFile == "" {
		return nil
	}
	if err := os.WriteFile(pidFile, []byte(strconv.Itoa(cmd.Process.Pid)+"\n"), 0o644); err != nil {
		return errors.Join(err, cmd.Process.Kill())
	}
	return nil
}

// Signal sends a signal to one of the node's programs. It returns an error if the program is not running.
func (n *Node) Signal(program Program, sig syscall.Signal) error {
	pid := n.PID(program)
	if pid == 0 {
		return n.notRunningError(program)
	}
	return sendSignal(pid, sig)
}

func (n *Node) notRunningError(program Program) error {
	if n.IsArbiter() && program != Sidecar {
		return fmt.Errorf("%s has no %s process: an arbiter runs only a %s", n.Name, program, Sidecar)
	}
	return fmt.Errorf("%s: %s is not running", n.Name, program)
}

// sendSignal sends a signal to a process. It is not an error if the process has already exited.
func sendSignal(pid int, sig syscall.Signal) error {
	if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal process %d: %w", pid, err)
	}
	return nil
}

// Kill sends SIGKILL to one of the node's programs and waits for it to exit. It returns an error if the program is not
// running.
func (n *Node) Kill(ctx context.Context, program Program) error {
	if n.PID(program) == 0 {
		return n.notRunningError(program)
	}
	return n.stopProgram(ctx, program, 0)
}

// KillAll sends SIGKILL to the node's sidecar, supervisor and mysqld, as if the host had crashed. It waits for them to
// exit, because a start skips a program that still runs. A process that waits for a hung disk cannot exit, so it is no
// error if one remains after five seconds.
func (n *Node) KillAll() error {
	var killed []int
	for _, program := range []Program{Sidecar, Supervisor, Mysqld} {
		pid := n.PID(program)
		if pid == 0 { // mysqld may have exited with its supervisor
			continue
		}
		if err := sendSignal(pid, syscall.SIGKILL); err != nil {
			return err
		}
		killed = append(killed, pid)
	}

	deadline := time.Now().Add(5 * time.Second)
	for slices.ContainsFunc(killed, isAlive) && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
	return nil
}

// stopProgram sends SIGTERM to a program, and SIGKILL if it has not exited within the grace period. With a grace period
// of 0 it sends SIGKILL at once. It waits for the exit, and does nothing if the program is not running.
func (n *Node) stopProgram(ctx context.Context, program Program, grace time.Duration) error {
	pid := n.PID(program)
	if pid == 0 {
		return nil
	}

	if grace > 0 {
		if err := sendSignal(pid, syscall.SIGTERM); err != nil {
			return err
		}
		if n.waitForExit(ctx, pid, program, grace) == nil {
			return nil
		}
	}

	if err := sendSignal(pid, syscall.SIGKILL); err != nil {
		return err
	}
	return n.waitForExit(ctx, pid, program, 30*time.Second)
}

func (n *Node) waitForExit(ctx context.Context, pid int, program Program, within time.Duration) error {
	return WaitFor(ctx, within, fmt.Sprintf("%s on %s to exit", program, n.Name), func(context.Context) (bool, string) {
		return !isAlive(pid), fmt.Sprintf("process %d is still running", pid)
	})
}

// findProcesses returns the pids of all processes that belong to these nodes, found by their command lines. That
// includes processes without a pid file, such as a rebuild's temporary mysqld or the children of a killed sidecar.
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
		if c.isProgramOf(commandLine(pid), nodes) {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// isProgramOf reports whether a command line is that of a server, backup tool or resilver process of one of these
// nodes. An editor or pager that merely shows one of their files does not count.
func (c *Cluster) isProgramOf(args []string, nodes []*Node) bool {
	if len(args) == 0 {
		return false
	}

	serverPrograms := []string{"mysqld", "mariadbd", "mariadb-backup", "mbstream"}
	isServerProgram := func(arg string) bool { return slices.Contains(serverPrograms, filepath.Base(arg)) }
	if args[0] != c.setup.Resilver && !slices.ContainsFunc(args, isServerProgram) {
		return false
	}

	return slices.ContainsFunc(nodes, func(n *Node) bool { return slices.ContainsFunc(args, n.isFileNamedIn) })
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

// runCommand runs a program and returns its standard output. An error includes the last lines of its standard error.
func runCommand(ctx context.Context, program string, args ...string) ([]byte, error) {
	var stdout, stderr bytes.Buffer
	cmd := newCommand(ctx, program, args...)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr

	if err := cmd.Run(); err != nil {
		return stdout.Bytes(), fmt.Errorf("%s: %w: %s", program, err, lastLines(stderr.String(), 5))
	}
	return stdout.Bytes(), nil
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
