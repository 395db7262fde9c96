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

// maxFileSize limits the size of the event file, and of the rotated one, in bytes.
const maxFileSize = 1 << 20

// eventFile stores one JSON event per line, and is rotated once. Lines and fields that cannot be decoded are skipped,
// because they may come from another release or from an interrupted write.
type eventFile struct {
	path   string
	log    *slog.Logger
	warned atomic.Bool // unreadable lines have been logged
}

func (f *eventFile) rotatedPath() string { return f.path + ".1" }

// append writes all of the events, or none if the write fails. It first rotates a file that would grow too large.
func (f *eventFile) append(events []model.Event) error {
	if len(events) == 0 {
		return nil
	}

	var lines bytes.Buffer
	for _, event := range events {
		line, err := json.Marshal(event)
		if err != nil {
			return fmt.Errorf("encode an event: %w", err)
		}
		lines.Write(append(line, '\n'))
	}

	if info, err := os.Stat(f.path); err == nil && info.Size() > 0 && info.Size()+int64(lines.Len()) > maxFileSize {
		if err := os.Rename(f.path, f.rotatedPath()); err != nil {
			return fmt.Errorf("rotate the event log: %w", err)
		}
	}

	file, err := os.OpenFile(f.path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open the event log: %w", err)
	}
	if err := errors.Join(appendLines(file, lines.Bytes()), file.Close()); err != nil {
		return fmt.Errorf("write events: %w", err)
	}
	return nil
}

// appendLines appends lines to a file and syncs it. If the file ends in an incomplete line, a newline is written first.
// After a failure, the file is truncated to its previous size.
func appendLines(file *os.File, lines []byte) error {
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}

	if size > 0 {
		last := make([]byte, 1)
		if _, err := file.ReadAt(last, size-1); err != nil {
			return err
		}
		if last[0] != '\n' {
			lines = append([]byte{'\n'}, lines...)
		}
	}

	if _, err := file.Write(lines); err != nil {
		return errors.Join(err, file.Truncate(size))
	}
	if err := file.Sync(); err != nil {
		return errors.Join(err, file.Truncate(size))
	}
	return nil
}

// readSince returns the events at or after since, from the rotated file and the current one.
func (f *eventFile) readSince(since time.Time) (events []model.Event) {
	for _, path := range []string{f.rotatedPath(), f.path} {
		if info, err := os.Stat(path); err == nil && info.ModTime().Before(since) {
			continue
		}

		content, err := readTail(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			f.warnOnce(path, err)
		}

		for line := range bytes.Lines(content) {
			var event model.Event
			if err := json.Unmarshal(line, &event); err != nil && len(bytes.TrimSpace(line)) > 0 {
				f.warnOnce(path, err)
			}
			if event.Text != "" && !event.Time.Before(since) {
				events = append(events, event)
			}
		}
	}
	return events
}

// readTail returns about the last maxFileSize bytes of a file, starting at the beginning of a line.
func readTail(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}

	offset := max(info.Size()-maxFileSize-1, 0)
	content, err := io.ReadAll(io.NewSectionReader(file, offset, maxFileSize+1))
	if offset > 0 {
		_, content, _ = bytes.Cut(content, []byte("\n"))
	}
	return content, err
}

// warnOnce logs that events in the file at path cannot be read. Only the first call logs anything.
func (f *eventFile) warnOnce(path string, err error) {
	if !f.warned.Swap(true) {
		f.log.Warn("skipping unreadable events", "file", path, "error", err)
	}
}
