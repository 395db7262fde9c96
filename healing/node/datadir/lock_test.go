package datadir

import (
	"bufio"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"resilver/watchdog/sys/asuser"

	"golang.org/x/sys/unix"
)

// lockVariable is the environment variable that makes the test binary run holdLock on the datadir that it names.
const lockVariable = "RESILVER_TEST_LOCK"

// holdLock runs in a child process. It locks ibdata1 as InnoDB does, prints "locked", and exits when its standard
// input is closed. It exits with status 3 if it cannot get the lock.
func holdLock(datadir string) {
	f, err := os.OpenFile(filepath.Join(datadir, "ibdata1"), os.O_RDWR, 0)
	if err == nil {
		err = unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	}
	if err != nil {
		os.Exit(3)
	}
	_, _ = os.Stdout.WriteString("locked\n")
	_, _ = bufio.NewReader(os.Stdin).ReadByte()
	_ = f.Close()
	os.Exit(0)
}

func TestInUseErrorNamesLockHolder(t *testing.T) {
	p, base := setUp(t)
	d := p.Live.Path
	if held, _, err := lockStatus(d + "/"); err != nil || held {
		t.Fatalf("in use: %v %v", held, err)
	}
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = []string{noRaceExitDelay, lockVariable + "=" + d}
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "locked\n" {
		t.Fatalf("the child says %q", line)
	}
	held, pid, err := lockStatus(d)
	must(t, err)
	if !held || pid != cmd.Process.Pid {
		t.Errorf("held %v by %d, wanted %d", held, pid, cmd.Process.Pid)
	}
	_, err = LockSystemTablespace(d)
	var inUse *InUseError
	if !errors.As(err, &inUse) || inUse.PID != cmd.Process.Pid {
		t.Errorf("locking gave %v", err)
	}
	must(t, in.Close())
	must(t, cmd.Wait())
	if held, _, err := lockStatus(d); err != nil || held {
		t.Errorf("in use after the end: %v %v", held, err)
	}
	if _, _, err := lockStatus(filepath.Join(base)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without ibdata1: %v", err)
	}
}

// The lock blocks a process that locks as InnoDB does. It survives reading the file in this process, and a swap.
func TestLockPreventsServerStart(t *testing.T) {
	p, _ := setUp(t)
	newDatadir(t, p.Path(NameNew), "new")
	unlock, err := LockSystemTablespace(p.Live.Path)
	must(t, err)
	if held, pid, err := lockStatus(p.Live.Path); err != nil || !held || pid != 0 {
		t.Fatalf("held %v by %d: %v", held, pid, err)
	}
	_, err = os.ReadFile(filepath.Join(p.Live.Path, "ibdata1"))
	must(t, err)
	try := func(dir string) int {
		cmd := exec.Command("/proc/self/exe")
		cmd.Env = []string{noRaceExitDelay, lockVariable + "=" + dir}
		_ = cmd.Run()
		return cmd.ProcessState.ExitCode()
	}
	if code := try(p.Live.Path); code != 3 {
		t.Errorf("a server got the lock: exit %d", code)
	}
	exchangeDatadirs(t, p)
	if code := try(p.Path(NameNew)); code != 3 {
		t.Errorf("a server got the lock after the exchange: exit %d", code)
	}
	if code := try(p.Live.Path); code != 0 {
		t.Errorf("the new datadir is locked: exit %d", code)
	}
	must(t, unlock())
	if code := try(p.Path(NameNew)); code != 0 {
		t.Errorf("still locked: exit %d", code)
	}
}

// lockStatus calls lockHolder for the datadir at a path.
func lockStatus(datadir string) (held bool, pid int, err error) {
	err = withResolvedDir(datadir, func(dir *asuser.Dir) error {
		pid, held, err = lockHolder(dir)
		return err
	})
	return held, pid, err
}
