package crash

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// TestMain has the tests in a mount namespace of their own, which takes along
// what they leave mounted. An ordinary user is root in it.
func TestMain(m *testing.M) {
	flag.Parse()
	if testing.Short() || os.Getenv("CRASH_APART") != "" {
		os.Exit(m.Run())
	}
	runtime.LockOSThread()                                // with which the death signal goes
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...) //nolint:noctx // go test ends it
	cmd.Env = append(os.Environ(), "CRASH_APART=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if uid := os.Geteuid(); uid != 0 {
		cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	err := cmd.Run()
	var failed *exec.ExitError
	if err != nil && !errors.As(err, &failed) {
		fmt.Fprintln(os.Stderr, "the model mounts file systems: run it as root, or where users may make namespaces:", err)
		os.Exit(1)
	}
	os.Exit(cmd.ProcessState.ExitCode())
}

// runSummary is what a run showed, for docs/reliability.md.
type runSummary struct {
	Time     time.Time   `json:"time"`
	Revision string      `json:"revision"`
	Seed     uint64      `json:"seed"`
	Cells    int         `json:"cells"` // disturbed rebuilds at points
	All      int         `json:"all"`   // how many of them there are
	Calls    int         `json:"calls"` // rebuilds disturbed right before or after a call that changes something
	Points   int         `json:"points"`
	Orders   []string    `json:"orders"`
	Layouts  []layout    `json:"layouts"`
	Blows    []faultKind `json:"blows"`
	Seconds  float64     `json:"seconds"`
	Failed   int32       `json:"failed"`
}

// write adds it to the file that RESILVER_CRASH names, if any.
func (r runSummary) write() error {
	file := os.Getenv("RESILVER_CRASH")
	if file == "" {
		return nil
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(text, '\n'), 0o644) //nolint:gosec // for all to read
}
