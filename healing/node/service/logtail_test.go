package service

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// TestTailDoesNotBlockOnAFIFO uses a FIFO to which a dead server has logged. A rollback must not wait for a new writer.
func TestTailDoesNotBlockOnAFIFO(t *testing.T) {
	path := filepath.Join(t.TempDir(), "error.log")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	done := make(chan string, 1)
	go func() { done <- ReadLogTail(path) }()
	select {
	case text := <-done:
		if text != "" {
			t.Errorf("%q", text)
		}
	case <-time.After(5 * time.Second):
		t.Fatal("it waits for a writer")
	}
}
