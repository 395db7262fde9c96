package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	"resilver/watchdog/sys/proc"
)

// firstOrdinaryUID is the lowest uid of an ordinary user, as in login.defs(5). System services run under lower ones.
const firstOrdinaryUID = 1000

// checkTrusted says why a process may be anybody's: every user can start a program that is named
// mysqld, and it would be told the password of the server's root.
func (p Process) checkTrusted(ctx context.Context, pid int) error {
	dir := proc.Path(pid, "")
	program, err := os.Stat(dir + "/exe") // the file itself, whatever its name leads to now
	if err != nil {
		return fmt.Errorf("inspect the binary of process %d: %w", pid, err)
	}
	process, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("inspect process %d: %w", pid, err)
	}
	if ownerOf(program) != 0 || program.Mode().Perm()&0o022 != 0 {
		return fmt.Errorf("users other than root can modify the binary of process %d", pid)
	}
	if uid := ownerOf(process); uid >= firstOrdinaryUID && !p.isUnitMainProcess(ctx, pid) {
		return fmt.Errorf("process %d belongs to an ordinary user (%d)", pid, uid)
	}
	return nil
}

// isUnitMainProcess says that root has told systemd to run it, as whatever user.
func (p Process) isUnitMainProcess(ctx context.Context, pid int) bool {
	if p.Unit == "" {
		return false
	}
	main, err := Run(ctx, "systemctl", "show", "--property=MainPID", "--value", p.Unit)
	return err == nil && strings.TrimSpace(main) == strconv.Itoa(pid)
}

func ownerOf(info os.FileInfo) uint32 {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Uid
	}
	return firstOrdinaryUID
}

// socketOwnerCheck is asked of each connection before a login is sent: the socket may be another's
// by then. systemd listens for some servers, and one that was restarted has a new process.
func (p Process) socketOwnerCheck(ctx context.Context) func(pid int) error {
	return func(pid int) error {
		if pid == p.PID || pid == 1 {
			return nil
		}
		if err := p.checkTrusted(ctx, pid); err != nil {
			return fmt.Errorf("%s no longer belongs to mysqld: %w", p.Socket, err)
		}
		return nil
	}
}

// filterTrusted leaves out the servers that may be anybody's.
func filterTrusted(ctx context.Context, found []Process) (out []Process, why error) {
	for _, p := range found {
		if err := p.checkTrusted(ctx, p.PID); err != nil {
			why = errors.Join(why, fmt.Errorf("ignoring the process that listens on %s: %w; if it is the intended server, specify it with --mysql-socket", p.Socket, err))
			continue
		}
		out = append(out, p)
	}
	return out, why
}
