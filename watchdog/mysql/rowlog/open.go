package rowlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"resilver/watchdog/sys/safefile"
)

// Server is a running mysqld, which can decrypt its binary logs. Neither engine does that for relay logs.
type Server interface {
	// ReadBinlog returns the decrypted events of the binary log with the given file name, from the event at offset on.
	// The stream ends with the log, or with the last event that has been written so far.
	ReadBinlog(ctx context.Context, name string, offset int64) (io.ReadCloser, error)
}

// ServerError means that a log is encrypted, and that the server failed to send it. It matches [ErrEncrypted]. Unlike a
// plain ErrEncrypted, it may not recur.
type ServerError struct{ Err error }

func (e *ServerError) Error() string {
	return fmt.Sprintf("%v, and reading it through mysqld failed: %v", ErrEncrypted, e.Err)
}

func (e *ServerError) Unwrap() []error { return []error{ErrEncrypted, e.Err} }

// EncryptionHeaderSize is the size of the header that precedes position 0 in an encrypted MySQL log.
const EncryptionHeaderSize = 512

// Log is an open log. Reading it returns events in plain text.
type Log struct {
	io.ReadCloser
	// Size is the position at which the log ended when it was opened.
	Size int64
	// Encrypted means that the events come from the server.
	Encrypted bool
}

// Open opens the log at path for reading from the event at offset, or from the first event if offset is 0.
//
// If the log is encrypted, the events are streamed from server under ctx, and nothing is written to disk. They have the
// same positions as in an unencrypted log, but the first event never has the in-use flag; see [ClosedCleanly]. Reading
// fails with a [*ServerError] unless the server sends every event up to Log.Size. If server is nil, Open returns
// [ErrEncrypted].
func Open(ctx context.Context, server Server, path string, offset int64) (*Log, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return nil, err
	}

	log, err := openEvents(ctx, server, f, max(offset, int64(len(Magic))))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), f.Close())
	}
	return log, nil
}

// openEvents returns the events of f from offset on. Closing the result closes f.
func openEvents(ctx context.Context, server Server, f *os.File, offset int64) (*Log, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size := info.Size()
	if size < int64(len(Magic)) { // created, but not written yet
		return &Log{ReadCloser: f, Size: size}, nil
	}

	stream := &decryptedStream{ctx: ctx, server: server, file: f, position: offset, size: size}
	switch err := ReadMagic(f); {
	case errors.Is(err, ErrEncrypted):
		stream.size = max(0, size-EncryptionHeaderSize)
	case err != nil:
		return nil, err
	case encryptedLogFormat(f) != nil:
		stream.plainLengths = true
	default:
		_, err := f.Seek(offset, io.SeekStart)
		return &Log{ReadCloser: f, Size: size}, err
	}

	if server == nil {
		return nil, ErrEncrypted
	}
	return &Log{ReadCloser: stream, Size: stream.size, Encrypted: true}, nil
}

// StoredOffset returns where a position of a log is stored in its file. The two differ in an encrypted MySQL log.
func StoredOffset(f io.ReaderAt, position int64) int64 {
	if errors.Is(ReadMagic(io.NewSectionReader(f, 0, int64(len(Magic)))), ErrEncrypted) {
		return position + EncryptionHeaderSize
	}
	return position
}
