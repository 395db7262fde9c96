package lab

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestPIDOfAStartingProgram: a program is found from the moment that it is launched, also while
// a wrapper executes it. Otherwise a stop right after a start would do nothing.
func TestPIDOfAStartingProgram(t *testing.T) {
	dir := t.TempDir()
	n := &Node{dir: dir}
	n.SidecarPIDFile = filepath.Join(dir, "pid")
	log := filepath.Join(dir, "log")

	ended := make(chan struct{})
	wrapped := append(strings.Fields(strings.Repeat("env ", 50)), "tail", "-f", log)
	if err := launch(wrapped, nil, log, n.SidecarPIDFile, func() { close(ended) }); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(n.SidecarPIDFile)
	if err != nil {
		t.Fatal(err)
	}
	want, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = signal(want, syscall.SIGKILL)
		<-ended
	}()

	for began := time.Now(); time.Since(began) < 300*time.Millisecond; {
		if got := n.PID(Sidecar); got != want {
			t.Fatalf("the pid is %d, want %d", got, want)
		}
	}
}
