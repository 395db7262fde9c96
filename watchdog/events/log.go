package events

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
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
	o     Options
	known ReportedState // of Run alone

	mu      sync.Mutex
	file    file
	unkept  []model.Event // not on disk yet
	failing bool          // it was said that the disk takes nothing
	tried   time.Time     // when the disk was last written to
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
	l.touch(time.Now())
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
	defer l.mu.Unlock()
	l.unkept = append(l.unkept, happened...)
	l.unkept = l.unkept[max(0, len(l.unkept)-maxUnkept):]
	due, idle := now.Sub(l.tried) >= touchEvery, len(l.unkept) == 0 && !l.failing
	switch {
	case !due && (idle || l.failing):
		return
	case idle:
		l.touch(now)
	default:
		l.keep()
	}
	l.tried = now
}

func (l *Log) keep() {
	err := l.file.add(l.unkept)
	if err == nil {
		l.unkept = nil
		err = statedir.Store(l.knownPath(), &l.known)
	}
	if err != nil && !l.failing {
		l.o.Logger.Warn("cannot write the event log; new events will be lost when the sidecar stops", "error", err)
	}
	l.failing = err != nil
}

// touch says that this process lives. Where that fails, the gap before the next one
// seems longer.
func (l *Log) touch(now time.Time) { _ = os.Chtimes(l.knownPath(), now, now) }

// Since are the events noted from a time on, in no order.
func (l *Log) Since(t time.Time) []model.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append(l.file.since(t), l.unkept...)
}
