package proc

import (
	"os"
	"os/exec"
	"testing"
)

func TestInterruptThreadSparesOtherProcesses(t *testing.T) {
	cat := exec.CommandContext(t.Context(), "cat") // it has one thread, and so no handler
	input, err := cat.StdinPipe()
	must(t, err)
	must(t, cat.Start())
	pid := cat.Process.Pid

	for name, target := range map[string]struct{ pid, tid int }{
		"a process without a handler": {pid, pid},
		"a thread of another process": {os.Getpid(), pid},
		"an unknown process":          {0, pid},
		"an unknown thread":           {pid, 0},
	} {
		if err := InterruptThread(target.pid, target.tid); err == nil {
			t.Errorf("%s was signalled", name)
		}
	}

	must(t, input.Close())
	must(t, cat.Wait())
}
