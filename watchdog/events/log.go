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

// reportedStateFile keeps what was told last. When it was last touched, this process lived.
const reportedStateFile = "events.json"

const (
	heartbeatInterval = time.Minute // also between two tries to write to a full disk
	maxPendingEvents  = 200         // events that wait for a disk
)

// Options of a Log. All are required.
type Options struct {
	StateDir string
	Node     string        // this one
	Interval time.Duration // between looks
	Observe  func() Snapshot
	Logger   *slog.Logger
}

// Log watches for changes and keeps them in the state directory.
type Log struct {
	opts   Options
	file   eventFile
	writes statedir.Queue
	reads  statedir.Reader[*[]model.Event]

	// Only Run uses these.
	reported  ReportedState
	writeErr  error     // of the last write
	lastWrite time.Time // when the disk was last written to

	mu      sync.Mutex    // never held during disk I/O
	pending []model.Event // not on disk yet
}

// New makes a Log that notes nothing until it runs.
func New(o Options) (*Log, error) {
	if o.StateDir == "" || o.Node == "" || o.Interval <= 0 || o.Observe == nil || o.Logger == nil {
		return nil, errors.New("events: an option is missing")
	}
	return &Log{opts: o, file: eventFile{path: filepath.Join(o.StateDir, "events.log"), log: o.Logger}}, nil
}

// Run notes changes until ctx ends. A disk that takes nothing is no error.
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

// loadReportedState takes up what an earlier process has told, and returns the gap since then.
func (l *Log) loadReportedState(now time.Time) []model.Event {
	there, err := statedir.Load(l.reportedStatePath(), &l.reported)
	if err != nil {
		l.opts.Logger.Warn("cannot read the event log's saved state; every node will be reported again", "error", err)
		l.reported = ReportedState{}
	}
	maps.DeleteFunc(l.reported.Nodes, func(_ string, t *Tracker) bool { return t == nil })
	info, err := os.Stat(l.reportedStatePath())
	if !there || err != nil {
		return nil
	}
	return l.reported.Restarted(l.opts.Node, now.Sub(info.ModTime()), now)
}

// record keeps what has happened. What the disk does not take waits in memory.
func (l *Log) record(happened []model.Event, now time.Time) {
	l.mu.Lock()
	l.pending = append(l.pending, happened...)
	l.pending = l.pending[max(0, len(l.pending)-maxPendingEvents):]
	idle := len(l.pending) == 0 && l.writeErr == nil
	l.mu.Unlock()

	// A hung disk is tried every time, which only replaces the queued write.
	backingOff := l.writeErr != nil && !errors.Is(l.writeErr, statedir.ErrTimeout)
	switch due := now.Sub(l.lastWrite) >= heartbeatInterval; {
	case !due && (idle || backingOff):
		return
	case idle:
		_ = l.writes.Write(statedir.ShortTimeout, func() error { return l.touchStateFile(now) })
	default:
		l.flush()
	}
	l.lastWrite = now
}

func (l *Log) flush() {
	known, err := json.Marshal(&l.reported) // now, because the write may run much later
	if err == nil {
		err = l.writes.Write(statedir.SyncTimeout, func() error { return l.write(known) })
	}
	if err != nil && l.writeErr == nil {
		l.opts.Logger.Warn("cannot write the event log; new events will be lost when the sidecar stops", "error", err)
	}
	l.writeErr = err
}

// write appends the waiting events to the file, and then saves what has been reported.
func (l *Log) write(known json.RawMessage) error {
	events := l.pendingEvents()
	if err := l.file.append(events); err != nil {
		return err
	}

	l.mu.Lock()
	l.pending = without(l.pending, events)
	l.mu.Unlock()
	return statedir.Store(l.reportedStatePath(), known)
}

// touchStateFile says that this process lives. Where that fails, the gap before the next one
// seems longer.
func (l *Log) touchStateFile(now time.Time) error { return os.Chtimes(l.reportedStatePath(), now, now) }

func (l *Log) pendingEvents() []model.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.pending)
}

// Since are the events noted from a time on, in no order. If the file cannot be read in time, they are only those
// that wait to be written.
func (l *Log) Since(t time.Time) []model.Event {
	waiting := l.pendingEvents() // first, so that an event that is being written is not missed

	var written []model.Event
	result, err := l.reads.Read(statedir.SyncTimeout, func() *[]model.Event { return new(l.file.readSince(t)) })
	if err == nil {
		written, *result = *result, nil // the reader need not keep them in memory
	}
	return append(written, without(waiting, written)...)
}

// without deletes from events those that are also in other.
func without(events, other []model.Event) []model.Event {
	return slices.DeleteFunc(events, func(e model.Event) bool {
		return slices.ContainsFunc(other, func(o model.Event) bool {
			return e.Time.UnixMilli() == o.Time.UnixMilli() && e.Node == o.Node && e.Text == o.Text
		})
	})
}
