package events

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"resilver/watchdog/model"
)

// maxFileSize bounds the file and the older one beside it, each, in bytes.
const maxFileSize = 1 << 20

// eventFile has an event a line, as JSON. Lines and fields that are not understood are
// skipped: they are of another release, or torn.
type eventFile struct {
	path   string
	log    *slog.Logger
	warned atomic.Bool // it was said that there are such lines
}

func (f *eventFile) rotatedPath() string { return f.path + ".1" }

// append appends all events or, where the disk does not take them, none.
func (f *eventFile) append(events []model.Event) error {
	if len(events) == 0 {
		return nil
	}
	var lines bytes.Buffer
	for _, e := range events {
		b, err := json.Marshal(e)
		if err != nil {
			return fmt.Errorf("encode an event: %w", err)
		}
		lines.Write(append(b, '\n'))
	}
	if info, err := os.Stat(f.path); err == nil && info.Size() > 0 && info.Size()+int64(lines.Len()) > maxFileSize {
		if err := os.Rename(f.path, f.rotatedPath()); err != nil {
			return fmt.Errorf("rotate the event log: %w", err)
		}
	}
	to, err := os.OpenFile(f.path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open the event log: %w", err)
	}
	if err := errors.Join(appendLines(to, lines.Bytes()), to.Close()); err != nil {
		return fmt.Errorf("write events: %w", err)
	}
	return nil
}

// appendLines begins a line of its own behind a torn one, and leaves none itself.
func appendLines(to *os.File, lines []byte) error {
	size, err := to.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	last := []byte{'\n'}
	if size > 0 {
		if _, err := to.ReadAt(last, size-1); err != nil {
			return err
		}
	}
	if last[0] != '\n' {
		lines = append([]byte{'\n'}, lines...)
	}
	if _, err = to.Write(lines); err == nil {
		err = to.Sync()
	}
	if err != nil {
		return errors.Join(err, to.Truncate(size))
	}
	return nil
}

// readSince reads the events from a time on.
func (f *eventFile) readSince(t time.Time) (out []model.Event) {
	for _, path := range []string{f.rotatedPath(), f.path} {
		if info, err := os.Stat(path); err == nil && info.ModTime().Before(t) {
			continue // nothing in it is as new
		}
		b, err := readTail(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			f.warnOnce(path, err)
		}
		for line := range bytes.Lines(b) {
			var e model.Event
			if err := json.Unmarshal(line, &e); err != nil && len(bytes.TrimSpace(line)) > 0 {
				f.warnOnce(path, err)
			}
			if e.Text != "" && !e.Time.Before(t) {
				out = append(out, e)
			}
		}
	}
	return out
}

// readTail reads the last whole lines of a file, as much as add lets it have.
func readTail(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	from := max(info.Size()-maxFileSize-1, 0)
	b, err := io.ReadAll(io.NewSectionReader(f, from, maxFileSize+1))
	if from > 0 {
		_, b, _ = bytes.Cut(b, []byte("\n"))
	}
	return b, err
}

func (f *eventFile) warnOnce(path string, err error) {
	if !f.warned.Swap(true) {
		f.log.Warn("skipping unreadable events", "file", path, "error", err)
	}
}
