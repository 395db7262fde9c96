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

// TestPIDFindsAProgramThatIsStillStarting checks that a program is found from the moment of its launch, even while a
// wrapper is executing it. Otherwise a stop right after a start would do nothing.
func TestPIDFindsAProgramThatIsStillStarting(t *testing.T) {
	dir := t.TempDir()
	n := &Node{dir: dir}
	n.SidecarPIDFile = filepath.Join(dir, "pid")
	log := filepath.Join(dir, "log")

	ended := make(chan struct{})
	wrapped := append(strings.Fields(strings.Repeat("env ", 50)), "tail", "-f", log)
	if err := startDetached(wrapped, nil, log, n.SidecarPIDFile, func() { close(ended) }); err != nil {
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
		_ = sendSignal(want, syscall.SIGKILL)
		<-ended
	}()

	for began := time.Now(); time.Since(began) < 300*time.Millisecond; {
		if got := n.PID(Sidecar); got != want {
			t.Fatalf("the pid is %d, want %d", got, want)
		}
	}
}
