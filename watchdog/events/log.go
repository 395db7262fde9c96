package events

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// reportedStateFile stores the [ReportedState]. Its modification time shows when the sidecar was last running.
const reportedStateFile = "events.json"

const (
	heartbeatInterval = time.Minute // also the interval between attempts to write to a full disk
	maxPendingEvents  = 200         // older events are dropped while the disk cannot be written
)

// Options configure a Log. All are required.
type Options struct {
	StateDir string
	Node     string        // this node's name
	Interval time.Duration // between calls of Observe
	Observe  func() Snapshot
	Logger   *slog.Logger
}

// Log watches the cluster for changes, and stores them as events in the state directory.
type Log struct {
	opts   Options
	file   eventFile
	writes statedir.Queue
	reads  statedir.Reader[*[]model.Event]

	// Only Run uses these.
	reported  ReportedState
	writeErr  error     // of the last write
	lastWrite time.Time // of the last attempt to write

	mu      sync.Mutex    // never held during disk I/O
	pending []model.Event // not on disk yet
}

// New returns a Log. It records nothing until Run is called.
func New(opts Options) (*Log, error) {
	if opts.StateDir == "" || opts.Node == "" || opts.Interval <= 0 || opts.Observe == nil || opts.Logger == nil {
		return nil, errors.New("events: an option is missing")
	}
	return &Log{opts: opts, file: eventFile{path: filepath.Join(opts.StateDir, "events.log"), log: opts.Logger}}, nil
}

// Run takes a snapshot of the cluster at every interval, and stores an event for each change, until ctx is done. It
// always returns nil, even if the disk cannot be written.
func (l *Log) Run(ctx context.Context) error {
	l.record(l.loadReportedState(time.Now()), time.Now())
	for retry.Wait(ctx, retry.UntilNextTick(l.opts.Interval)) == nil {
		now := time.Now()
		l.record(l.reported.Compare(l.opts.Observe(), now), now)
	}
	l.writes.Wait()
	_ = l.touchStateFile(time.Now())
	return nil
}

func (l *Log) reportedStatePath() string { return filepath.Join(l.opts.StateDir, reportedStateFile) }

// loadReportedState reads l.reported from the state file. That is the cluster state that the previous sidecar process
// last reported, so only later changes will produce events. It also counts this start as a restart, and returns an
// event that says how long the sidecar was down. It returns no event on the first start, or if a restart loop has
// already been reported.
func (l *Log) loadReportedState(now time.Time) []model.Event {
	found, err := statedir.Load(l.reportedStatePath(), &l.reported)
	if err != nil {
		l.opts.Logger.Warn("cannot read the event log's saved state; every node will be reported again", "error", err)
		l.reported = ReportedState{}
	}
	maps.DeleteFunc(l.reported.Nodes, func(_ string, t *Tracker) bool { return t == nil })

	info, err := os.Stat(l.reportedStatePath())
	if !found || err != nil {
		return nil
	}
	return l.reported.RecordRestart(l.opts.Node, now.Sub(info.ModTime()), now)
}

// record appends events to l.pending, and writes all pending events to disk. After a failed write, it waits
// heartbeatInterval before the next attempt, unless the failure was a timeout. With nothing to write, it updates the
// state file's modification time once per heartbeatInterval, to record that the sidecar is running.
func (l *Log) record(events []model.Event, now time.Time) {
	l.mu.Lock()
	l.pending = append(l.pending, events...)
	l.pending = l.pending[max(0, len(l.pending)-maxPendingEvents):]
	idle := len(l.pending) == 0 && l.writeErr == nil
	l.mu.Unlock()

	// A timeout needs no back-off: while the disk hangs, another attempt only replaces the write that is queued.
	backingOff := l.writeErr != nil && !errors.Is(l.writeErr, statedir.ErrTimeout)
	due := now.Sub(l.lastWrite) >= heartbeatInterval
	if !due && (idle || backingOff) {
		return
	}

	if idle {
		_ = l.writes.Write(statedir.ShortTimeout, func() error { return l.touchStateFile(now) })
	} else {
		l.flush()
	}
	l.lastWrite = now
}

// flush saves the pending events and the reported state, and waits for the disk for a limited time. It stores the
// result in l.writeErr, and logs a failure only if the previous write succeeded.
func (l *Log) flush() {
	reported, err := json.Marshal(&l.reported) // encoded now, because the write may run much later
	if err == nil {
		err = l.writes.Write(statedir.SyncTimeout, func() error { return l.write(reported) })
	}

	if err != nil && l.writeErr == nil {
		l.opts.Logger.Warn("cannot write the event log; new events will be lost when the sidecar stops", "error", err)
	}
	l.writeErr = err
}

// write appends the pending events to the event file, and drops them from memory once that has succeeded. It then
// writes stateJSON, an encoded [ReportedState], to the state file.
func (l *Log) write(stateJSON json.RawMessage) error {
	events := l.pendingEvents()
	if err := l.file.append(events); err != nil {
		return err
	}

	l.mu.Lock()
	l.pending = without(l.pending, events)
	l.mu.Unlock()
	return statedir.Store(l.reportedStatePath(), stateJSON)
}

// touchStateFile sets the state file's modification time to now. The next sidecar process reads that time to learn how
// long no sidecar was running. If the call fails, that process reports a longer gap than there was.
func (l *Log) touchStateFile(now time.Time) error { return os.Chtimes(l.reportedStatePath(), now, now) }

func (l *Log) pendingEvents() []model.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.pending)
}

// Since returns the events at or after t, unsorted. If the file cannot be read in time, it returns only the events that
// are waiting to be written.
func (l *Log) Since(t time.Time) []model.Event {
	waiting := l.pendingEvents() // before reading the file, or an event that is written in between would be missed

	var written []model.Event
	result, err := l.reads.Read(statedir.SyncTimeout, func() *[]model.Event { return new(l.file.readSince(t)) })
	if err == nil {
		written, *result = *result, nil // l.reads caches its last result, so empty it to free the memory
	}
	return append(written, without(waiting, written)...)
}

// without removes from events every event that is also in excluded, and returns the rest. It modifies events in place.
// Two events are equal if they have the same node, text and time in milliseconds.
func without(events, excluded []model.Event) []model.Event {
	return slices.DeleteFunc(events, func(e model.Event) bool {
		return slices.ContainsFunc(excluded, func(o model.Event) bool {
			return e.Time.UnixMilli() == o.Time.UnixMilli() && e.Node == o.Node && e.Text == o.Text
		})
	})
}
