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

// TestMain re-executes the tests in their own mount namespace, so that whatever they leave mounted disappears with
// them. An ordinary user is mapped to root in that namespace.
func TestMain(m *testing.M) {
	flag.Parse()
	if testing.Short() || os.Getenv("CRASH_APART") != "" {
		os.Exit(m.Run())
	}

	runtime.LockOSThread() // Pdeathsig is tied to the thread that starts the child

	cmd := exec.Command("/proc/self/exe", os.Args[1:]...) //nolint:noctx // go test stops it
	cmd.Env = append(os.Environ(), "CRASH_APART=1")
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if uid := os.Geteuid(); uid != 0 {
		cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}

	err := cmd.Run()
	var exitErr *exec.ExitError
	if err != nil && !errors.As(err, &exitErr) {
		fmt.Fprintln(os.Stderr, "these tests mount file systems: run them as root, or enable user namespaces:", err)
		os.Exit(1)
	}
	os.Exit(cmd.ProcessState.ExitCode())
}

// runSummary describes one run of TestCrash. A section of docs/reliability.md is generated from it.
type runSummary struct {
	Time     time.Time   `json:"time"`
	Revision string      `json:"revision"`
	Seed     uint64      `json:"seed"`
	Cases    int         `json:"cells"` // cases that ran with a fault at a failpoint
	All      int         `json:"all"`   // all possible cases with a fault at a failpoint
	Calls    int         `json:"calls"` // cases that ran with a fault right before or after a mutating call
	Points   int         `json:"points"`
	Orders   []string    `json:"orders"`
	Layouts  []layout    `json:"layouts"`
	Faults   []faultKind `json:"blows"`
	Seconds  float64     `json:"seconds"`
	Failed   int32       `json:"failed"`
}

// write stores the summary in the file that RESILVER_CRASH names. It does nothing if the variable is not set.
func (r runSummary) write() error {
	file := os.Getenv("RESILVER_CRASH")
	if file == "" {
		return nil
	}

	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(text, '\n'), 0o644) //nolint:gosec // the summary is public
}
