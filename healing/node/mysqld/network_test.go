package mysqld

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// A login from another network namespace does not show whether the server itself could log in.
func TestOtherNetNamespaceIsDetected(t *testing.T) {
	testtier.Integration(t)
	if !sharesNetNamespace(os.Getpid()) || sharesNetNamespace(1<<30) {
		t.Error("this process, and none")
	}
	for _, flags := range []uintptr{0, syscall.CLONE_NEWNET} {
		cmd := exec.CommandContext(t.Context(), "sleep", "60")
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: flags}
		if os.Getuid() != 0 && flags != 0 {
			cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if got, want := sharesNetNamespace(cmd.Process.Pid), flags == 0; got != want {
			t.Errorf("flags %#x: the same network: %t", flags, got)
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
}
