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

// exitRestart is the exit status with which mysqld asks to be started again after a RESTART statement.
const exitRestart = 16

// child is the mysqld process that the supervisor has started.
type child struct {
	pid        int
	startTicks uint64
	process    *os.Process
	started    time.Time
	done       chan childExit // receives once, when the child is reaped
}

// childExit describes how the child exited.
type childExit struct {
	text         string // such as "exit status 1" or "signal: killed"
	clean        bool   // exit status 0
	wantsRestart bool   // exit status 16
	uptime       time.Duration
}

// spawn starts mysqld with a parent-death signal, so that it dies with the supervisor. mysqld is started directly as
// its system user, because the kernel would clear that signal if mysqld switched users itself (--user). mysqld starts
// read-only if the file opts.ReadOnlyEnvFile exists.
func spawn(opts *SupervisorOptions) (*child, error) {
	cmd := exec.Command(opts.Command[0], opts.Command[1:]...)
	if ReadOnlyStartEnabled(opts.ReadOnlyEnvFile) {
		cmd.Args = append(cmd.Args, readOnlyOption)
	}
	cmd.Env = append(append([]string{}, opts.Env...), "MYSQLD_PARENT_PID="+strconv.Itoa(os.Getpid()))
	cmd.Stdout, cmd.Stderr = opts.Stdout, opts.Stderr

	if opts.Stdin != nil {
		stdin, err := newFilledPipe(opts.Stdin(), opts.Credential)
		if err != nil {
			return nil, fmt.Errorf("start mysqld: write its input: %w", err)
		}
		defer func() { _ = stdin.Close() }()
		cmd.Stdin = stdin
	}

	c := &child{started: time.Now(), done: make(chan childExit, 1)}
	_, err := proc.Start(cmd, proc.ChildOptions{
		Credential: opts.Credential,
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

// newFilledPipe returns the read end of a pipe that yields text and then EOF. The pipe is given to owner, if that is not
// nil, because only a pipe's owner can open it by a name such as /dev/stdin.
func newFilledPipe(text string, owner *syscall.Credential) (*os.File, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}

	if owner != nil {
		err = reader.Chown(int(owner.Uid), int(owner.Gid))
	}
	err = errors.Join(err, writer.SetWriteDeadline(time.Now().Add(guardTimeout)))
	if err == nil {
		_, err = writer.WriteString(text)
	}

	err = errors.Join(err, writer.Close())
	if err != nil {
		return nil, errors.Join(err, reader.Close())
	}
	return reader, nil
}

func (c *child) describeExit(state *os.ProcessState) childExit {
	return childExit{
		text:         state.String(),
		clean:        state.ExitCode() == 0,
		wantsRestart: state.ExitCode() == exitRestart,
		uptime:       time.Since(c.started),
	}
}

func (c *child) sendStopSignal(mode StopMode) error {
	sig := syscall.SIGTERM
	if mode == Kill {
		sig = syscall.SIGKILL
	}
	if err := c.process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop mysqld: %w", err)
	}
	return nil
}

// CredentialFromUserOption returns the credential of the user in mysqld's --user option. It returns nil if this process is not root, or if
// the command names no user or names root. The supervisor must start mysqld directly as that user: if mysqld changed
// the user itself, the kernel would no longer kill it when the supervisor dies. So mysqld's log files must be writable
// by that user.
func CredentialFromUserOption(command []string) (*syscall.Credential, error) {
	name := userOption(command)
	if name == "" || os.Geteuid() != 0 {
		return nil, nil
	}

	account, err := lookUpUser(name)
	if err != nil {
		return nil, fmt.Errorf("find the user to run mysqld as: %w", err)
	}
	uid, err := strconv.ParseUint(account.Uid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("find the user to run mysqld as: %w", err)
	}
	gid, err := strconv.ParseUint(account.Gid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("find the user to run mysqld as: %w", err)
	}
	if uid == 0 {
		return nil, nil
	}

	credential := &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	groups, err := account.GroupIds()
	if err != nil {
		return nil, fmt.Errorf("find the groups of %s: %w", name, err)
	}
	for _, group := range groups {
		if id, err := strconv.ParseUint(group, 10, 32); err == nil {
			credential.Groups = append(credential.Groups, uint32(id))
		}
	}
	return credential, nil
}

// lookUpUser finds a user by name, or else by numeric id. If both fail, it returns the error of the lookup by name.
func lookUpUser(nameOrID string) (*user.User, error) {
	byName, err := user.Lookup(nameOrID)
	if err == nil {
		return byName, nil
	}
	if byID, idErr := user.LookupId(nameOrID); idErr == nil {
		return byID, nil
	}
	return nil, err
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
