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

// checkTrusted returns an error if an ordinary user could control the process with this pid. Any user can start a
// program named mysqld, and the installation would send it the password of the server's root account.
func (p Process) checkTrusted(ctx context.Context, pid int) error {
	procDir := proc.Path(pid, "")
	binary, err := os.Stat(procDir + "/exe") // the running binary, even if its path now names another file
	if err != nil {
		return fmt.Errorf("inspect the binary of process %d: %w", pid, err)
	}
	process, err := os.Stat(procDir)
	if err != nil {
		return fmt.Errorf("inspect process %d: %w", pid, err)
	}

	if ownerOf(binary) != 0 || binary.Mode().Perm()&0o022 != 0 {
		return fmt.Errorf("users other than root can modify the binary of process %d", pid)
	}
	if uid := ownerOf(process); uid >= firstOrdinaryUID && !p.isUnitMainProcess(ctx, pid) {
		return fmt.Errorf("process %d belongs to an ordinary user (%d)", pid, uid)
	}
	return nil
}

// isUnitMainProcess reports whether pid is the main process of mysqld's systemd unit. Such a process can be trusted
// even if it runs as an ordinary user, because only root can configure the unit.
func (p Process) isUnitMainProcess(ctx context.Context, pid int) bool {
	if p.Unit == "" {
		return false
	}
	main, err := Run(ctx, "systemctl", "show", "--property=MainPID", "--value", p.Unit)
	return err == nil && strings.TrimSpace(main) == strconv.Itoa(pid)
}

// ownerOf returns the uid of a file's owner. An unknown owner counts as an ordinary user.
func ownerOf(info os.FileInfo) uint32 {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Uid
	}
	return firstOrdinaryUID
}

// socketOwnerCheck returns a function that checks the process behind each new connection before a login is sent,
// because another process may have taken over the socket. Besides p itself, the function accepts pid 1, because systemd
// listens on behalf of some servers. It also accepts any process that no ordinary user can control, because a restarted
// mysqld has a new pid.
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

// filterTrusted returns the processes that no ordinary user can control. rejections explains why it omitted the others.
func filterTrusted(ctx context.Context, found []Process) (trusted []Process, rejections error) {
	for _, p := range found {
		if err := p.checkTrusted(ctx, p.PID); err != nil {
			rejection := fmt.Errorf("ignoring the process that listens on %s: %w; if it is the intended server, specify it with --mysql-socket", p.Socket, err)
			rejections = errors.Join(rejections, rejection)
			continue
		}
		trusted = append(trusted, p)
	}
	return trusted, rejections
}
