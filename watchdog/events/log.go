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

// knownFile keeps what was told last. When it was last touched, this process lived.
const knownFile = "events.json"

const (
	touchEvery = time.Minute // also between two tries to write to a full disk
	maxUnkept  = 200         // events that wait for a disk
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
	o      Options
	file   file
	writes statedir.Queue
	reads  statedir.Reader[*[]model.Event]

	// Only Run uses these.
	known   ReportedState
	failure error     // of the last write
	tried   time.Time // when the disk was last written to

	mu     sync.Mutex    // never held during disk I/O
	unkept []model.Event // not on disk yet
}

// New makes a Log that notes nothing until it runs.
func New(o Options) (*Log, error) {
	if o.StateDir == "" || o.Node == "" || o.Interval <= 0 || o.Observe == nil || o.Logger == nil {
		return nil, errors.New("events: an option is missing")
	}
	return &Log{o: o, file: file{path: filepath.Join(o.StateDir, "events.log"), log: o.Logger}}, nil
}

// Run notes changes until ctx ends. A disk that takes nothing is no error.
func (l *Log) Run(ctx context.Context) error {
	l.note(l.resume(time.Now()), time.Now())
	for retry.Wait(ctx, retry.UntilNextTick(l.o.Interval)) == nil {
		now := time.Now()
		l.note(l.known.Compare(l.o.Observe(), now), now)
	}
	l.writes.Wait()
	_ = l.touch(time.Now())
	return nil
}

func (l *Log) knownPath() string { return filepath.Join(l.o.StateDir, knownFile) }

// resume takes up what an earlier process has told, and returns the gap since then.
func (l *Log) resume(now time.Time) []model.Event {
	there, err := statedir.Load(l.knownPath(), &l.known)
	if err != nil {
		l.o.Logger.Warn("cannot read the event log's saved state; every node will be reported again", "error", err)
		l.known = ReportedState{}
	}
	maps.DeleteFunc(l.known.Nodes, func(_ string, t *Tracker) bool { return t == nil })
	info, err := os.Stat(l.knownPath())
	if !there || err != nil {
		return nil
	}
	return l.known.Restarted(l.o.Node, now.Sub(info.ModTime()), now)
}

// note keeps what has happened. What the disk does not take waits in memory.
func (l *Log) note(happened []model.Event, now time.Time) {
	l.mu.Lock()
	l.unkept = append(l.unkept, happened...)
	l.unkept = l.unkept[max(0, len(l.unkept)-maxUnkept):]
	idle := len(l.unkept) == 0 && l.failure == nil
	l.mu.Unlock()

	// A hung disk is tried every time, which only replaces the queued write.
	backingOff := l.failure != nil && !errors.Is(l.failure, statedir.ErrTimeout)
	switch due := now.Sub(l.tried) >= touchEvery; {
	case !due && (idle || backingOff):
		return
	case idle:
		_ = l.writes.Write(statedir.ShortTimeout, func() error { return l.touch(now) })
	default:
		l.keep()
	}
	l.tried = now
}

func (l *Log) keep() {
	known, err := json.Marshal(&l.known) // now, because the write may run much later
	if err == nil {
		err = l.writes.Write(statedir.SyncTimeout, func() error { return l.write(known) })
	}
	if err != nil && l.failure == nil {
		l.o.Logger.Warn("cannot write the event log; new events will be lost when the sidecar stops", "error", err)
	}
	l.failure = err
}

// write appends the waiting events to the file, and then saves what has been reported.
func (l *Log) write(known json.RawMessage) error {
	events := l.waiting()
	if err := l.file.add(events); err != nil {
		return err
	}

	l.mu.Lock()
	l.unkept = without(l.unkept, events)
	l.mu.Unlock()
	return statedir.Store(l.knownPath(), known)
}

// touch says that this process lives. Where that fails, the gap before the next one
// seems longer.
func (l *Log) touch(now time.Time) error { return os.Chtimes(l.knownPath(), now, now) }

func (l *Log) waiting() []model.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.unkept)
}

// Since are the events noted from a time on, in no order. If the file cannot be read in time, they are only those
// that wait to be written.
func (l *Log) Since(t time.Time) []model.Event {
	waiting := l.waiting() // first, so that an event that is being written is not missed

	var written []model.Event
	result, err := l.reads.Read(statedir.SyncTimeout, func() *[]model.Event { return new(l.file.since(t)) })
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
