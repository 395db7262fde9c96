package binlog

import (
	"bytes"
	"context"
	"io"
	"time"

	"resilver/watchdog/mysql/rowlog"
)

// opener opens logs. It reads encrypted ones through server, unless that is nil.
type opener struct {
	ctx    context.Context
	server rowlog.Server
}

func (l Logs) opener(ctx context.Context) opener { return opener{ctx, l.Server} }

func (o opener) open(path string, offset int64) (*rowlog.Log, error) {
	return rowlog.Open(o.ctx, o.server, path, offset)
}

// windowSize is how much of an encrypted log is kept in memory.
const windowSize = 4 << 20

// window holds the most recently read part of the encrypted logs of one search. Each read through the server takes a
// new connection. Transactions are read in log order, so with the window one connection serves many of them, and none
// stays open in between.
type window struct {
	opener
	file   string
	offset int64
	data   []byte
}

// decryptedLog gives access to the transactions that [Logs.Find] has found in one encrypted log.
type decryptedLog struct {
	window    *window
	stoppedAt time.Time // see ShutdownAfter
	format    []byte    // the format description event, once it has been read
}

// open returns a reader for the bytes of part, which must begin with an event.
func (d *decryptedLog) open(part FileRange) (io.ReadCloser, error) {
	if part.Length > windowSize {
		return d.window.open(part.File, part.Offset)
	}

	// The format description is read before each transaction, and must not move the window back.
	isFormat := part.Offset == int64(len(rowlog.Magic))
	if isFormat && int64(len(d.format)) == part.Length {
		return io.NopCloser(bytes.NewReader(d.format)), nil
	}
	data, err := d.window.read(part)
	if err != nil {
		return nil, err
	}
	if isFormat {
		d.format = bytes.Clone(data)
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// read returns the bytes of part, which are valid until the next call. If necessary, it moves the window to part.
func (w *window) read(part FileRange) ([]byte, error) {
	start := part.Offset - w.offset
	if w.file == part.File && start >= 0 && start+part.Length <= int64(len(w.data)) {
		return w.data[start : start+part.Length], nil
	}

	log, err := w.open(part.File, part.Offset)
	if err != nil {
		return nil, err
	}
	defer log.Close()

	data := make([]byte, max(part.Length, min(windowSize, log.Size-part.Offset)))
	n, err := io.ReadFull(log, data)
	if int64(n) < part.Length {
		return nil, err
	}
	w.file, w.offset, w.data = part.File, part.Offset, data[:n] // an error after part concerns only later reads
	return data[:part.Length], nil
}
