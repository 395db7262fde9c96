package service

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"time"

	"resilver/watchdog/sys/proc"
)

// exitRestart is the status with which mysqld ends after RESTART; it wants to
// be started again.
const exitRestart = 16

// child is a mysqld of which this process is the parent.
type child struct {
	pid        int
	startTicks uint64
	process    *os.Process
	started    time.Time
	done       chan childExit // receives once, when the child is reaped
}

// childExit is how a child ended.
type childExit struct {
	text         string // exit status 1, signal: killed
	clean        bool   // exit status 0
	wantsRestart bool   // exit status 16
	uptime       time.Duration
}

// spawn starts mysqld so that it dies with this process. The user is set here, because mysqld's own
// --user would undo that.
func spawn(o *SupervisorOptions) (*child, error) {
	cmd := exec.Command(o.Command[0], o.Command[1:]...)
	if ReadOnlyStartEnabled(o.ReadOnlyEnvFile) {
		cmd.Args = append(cmd.Args, readOnlyOption)
	}
	cmd.Env = append(append([]string{}, o.Env...), "MYSQLD_PARENT_PID="+strconv.Itoa(os.Getpid()))
	cmd.Stdout, cmd.Stderr = o.Stdout, o.Stderr
	if o.Stdin != nil {
		in, err := newFilledPipe(o.Stdin(), o.Credential)
		if err != nil {
			return nil, fmt.Errorf("start mysqld: write its input: %w", err)
		}
		defer func() { _ = in.Close() }()
		cmd.Stdin = in
	}

	c := &child{started: time.Now(), done: make(chan childExit, 1)}
	_, err := proc.Start(cmd, proc.ChildOptions{
		Credential: o.Credential,
		OnStart: func(pid int) error {
			stat, err := proc.ReadStat(pid)
			c.pid = pid
			c.startTicks = stat.StartTicks
			c.process = cmd.Process
			return err
		},
		OnExit: func(error) { c.done <- c.describeExit(cmd.ProcessState) },
	})
	if err != nil {
		return nil, fmt.Errorf("start mysqld: %w", err)
	}
	return c, nil
}

// newFilledPipe returns a pipe with text in it, and its end. It is the reader's, as
// only its owner can open it by a name.
func newFilledPipe(text string, reader *syscall.Credential) (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	if reader != nil {
		err = r.Chown(int(reader.Uid), int(reader.Gid))
	}
	if err = errors.Join(err, w.SetWriteDeadline(time.Now().Add(guardTimeout))); err == nil {
		_, err = w.WriteString(text)
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (c *child) describeExit(state *os.ProcessState) childExit {
	return childExit{
		text:         state.String(),
		clean:        state.ExitCode() == 0,
		wantsRestart: state.ExitCode() == exitRestart,
		uptime:       time.Since(c.started),
	}
}

func (c *child) sendStopSignal(how StopMode) error {
	sig := syscall.SIGTERM
	if how == Kill {
		sig = syscall.SIGKILL
	}
	if err := c.process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	return nil
}

// RunAs returns the credential that mysqld's own option --user asks for, nil
// where this process is not root or the command line names no user. The child
// then begins with it: it cannot change its user later without losing its tie
// to the supervisor. Log files that mysqld opens must be writable by it.
func RunAs(command []string) (*syscall.Credential, error) {
	name := userOption(command)
	if name == "" || os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		byID, idErr := user.LookupId(name)
		if idErr != nil {
			return nil, fmt.Errorf("find the user to run mysqld as: %w", err)
		}
		u = byID
	}
	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("find the user to run mysqld as: %w", err)
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("find the user to run mysqld as: %w", err)
	}
	if uid == 0 {
		return nil, nil
	}
	cred := &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	groups, err := u.GroupIds()
	if err != nil {
		return nil, fmt.Errorf("find the groups of %s: %w", name, err)
	}
	for _, g := range groups {
		if n, err := strconv.ParseUint(g, 10, 32); err == nil {
			cred.Groups = append(cred.Groups, uint32(n))
		}
	}
	return cred, nil
}

// userOption returns the value of the last --user or -u of a command line.
func userOption(command []string) string {
	name := ""
	for i := 1; i < len(command); i++ {
		word := command[i]
		switch {
		case strings.HasPrefix(word, "--user="):
			name = word[len("--user="):]
		case (word == "--user" || word == "-u") && i+1 < len(command):
			name = command[i+1]
		case strings.HasPrefix(word, "-u") && len(word) > 2:
			name = word[2:]
		}
	}
	return name
}
