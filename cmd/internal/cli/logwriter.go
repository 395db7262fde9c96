package cli

import (
	"bytes"
	"io"
	"sync"
	"time"

	"resilver/watchdog/sys/statedir"
)

const (
	// logTimeout is how long a log call waits for its line to be written. Callers may hold locks.
	logTimeout = 50 * time.Millisecond
	// logFlushTimeout is how long an exiting process waits for queued lines.
	logFlushTimeout = 2 * time.Second
	// maxQueuedLogBytes limits the memory for lines that wait for stderr.
	maxQueuedLogBytes = 1 << 20
)

// logWriter keeps log calls from blocking when stderr is a file on a hung disk, or a pipe that nobody reads. Lines
// are normally written before Write returns. Otherwise they are queued, and dropped once the queue is full.
type logWriter struct {
	out    io.Writer
	writes statedir.Queue

	mu          sync.Mutex
	queued      [][]byte
	queuedBytes int
	dropped     int
	onDropped   func(lines int)
}

// setOnDropped sets the callback that reports how many log lines were dropped. It is called once w.out accepts writes
// again. The callback must write directly to w.out, not through w.
func (w *logWriter) setOnDropped(report func(lines int)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.onDropped = report
}

// Write queues one log line, and waits up to logTimeout for it to be written. If the queue is full, it drops this line
// and all further ones until the queue is emptied. It never returns an error, because there is nowhere to report one.
func (w *logWriter) Write(line []byte) (int, error) {
	w.mu.Lock()
	if w.dropped > 0 || w.queuedBytes >= maxQueuedLogBytes {
		w.dropped++
	} else {
		w.queued = append(w.queued, bytes.Clone(line))
		w.queuedBytes += len(line)
	}
	w.mu.Unlock()

	_ = w.writes.Write(logTimeout, w.writeQueued)
	return len(line), nil
}

// flush waits up to logFlushTimeout for the queued lines to be written.
func (w *logWriter) flush() { _ = w.writes.Write(logFlushTimeout, w.writeQueued) }

// writeQueued writes all queued lines to w.out, and then reports how many lines were dropped, if any.
func (w *logWriter) writeQueued() error {
	w.mu.Lock()
	lines, dropped, report := w.queued, w.dropped, w.onDropped
	w.queued, w.queuedBytes, w.dropped = nil, 0, 0
	w.mu.Unlock()

	for _, line := range lines {
		_, _ = w.out.Write(line) // one at a time, because mysqld may write to the same pipe
	}
	if dropped > 0 {
		report(dropped)
	}
	return nil
}
