package service

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// TestTailDoesNotBlockOnAFIFO: a dead server has left the pipe that it logged to, and the
// way back must not wait for another.
func TestTailDoesNotBlockOnAFIFO(t *testing.T) {
	path := filepath.Join(t.TempDir(), "error.log")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	done := make(chan string, 1)
	go func() { done <- Tail(path) }()
	select {
	case text := <-done:
		if text != "" {
			t.Errorf("%q", text)
		}
	case <-time.After(5 * time.Second):
		t.Fatal("it waits for a writer")
	}
}
