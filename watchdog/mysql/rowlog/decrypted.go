package rowlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"resilver/watchdog/sys/retry"
)

// ErrPartialEvent ends the reading of an encrypted MariaDB log whose file ends within an event. The server does not send
// such an event. All events before it have been read.
var ErrPartialEvent = errors.New("the log ends with a partial event")

// resumeDelays are the pauses before the server is asked for the rest of a log that it has ended early. It sends an
// event only once the commit has been synced, which is a moment after the event appears in the file.
var resumeDelays = []time.Duration{20 * time.Millisecond, 200 * time.Millisecond, time.Second}

// decryptedStream reads an encrypted log through the server. It verifies that the events follow each other without a
// gap, and returns io.EOF only at the size of the file.
type decryptedStream struct {
	ctx          context.Context
	server       Server
	file         *os.File
	size         int64 // the position at which the stream ends
	plainLengths bool  // the file has each event's length in plain text, as on MariaDB

	events   io.ReadCloser // from the server; nil while there is no connection
	position int64         // of the next byte that Read returns
	eventEnd int64         // of the current event
	header   []byte        // the part of that event's header that Read has not returned yet
	buffer   [HeaderSize]byte
	err      error // once set, it is the result of every Read
}

func (s *decryptedStream) Read(p []byte) (int, error) {
	if s.position >= s.size {
		return 0, io.EOF
	}
	if s.err == nil && s.position >= s.eventEnd {
		s.err = s.beginEvent()
	}
	if s.err != nil {
		return 0, s.err
	}

	p = p[:min(int64(len(p)), s.eventEnd-s.position, s.size-s.position)]
	n := copy(p, s.header)
	s.header = s.header[n:]
	read, err := io.ReadFull(s.events, p[n:])
	s.position += int64(n + read)
	if err != nil {
		s.err = s.failure(err)
	}
	return n + read, s.err
}

// beginEvent reads the header of the event at s.position, and checks that the event belongs there.
func (s *decryptedStream) beginEvent() error {
	err := s.readHeader()
	if err != nil && s.endsWithinEvent() {
		return ErrPartialEvent
	}
	for _, delay := range resumeDelays {
		if !errors.Is(err, io.EOF) {
			break
		}
		s.disconnect()
		if err = retry.Wait(s.ctx, delay); err == nil {
			err = s.readHeader()
		}
	}
	if err != nil {
		return s.failure(err)
	}

	header := ParseHeader(s.buffer[:])
	end := s.position + header.Length
	// MariaDB 11.4 and later record no end position inside a transaction.
	if !header.ValidLength() || header.EndPos != 0 && header.EndPos != uint32(end) {
		return &ServerError{fmt.Errorf("the event that it sent does not belong at position %d", s.position)}
	}
	s.header, s.eventEnd = s.buffer[:], end
	return nil
}

// readHeader reads the next event's header into s.buffer, and connects first if necessary.
func (s *decryptedStream) readHeader() error {
	if s.events == nil {
		events, err := s.server.ReadBinlog(s.ctx, filepath.Base(s.file.Name()), s.position)
		if err != nil {
			return err
		}
		s.events = events
	}
	_, err := io.ReadFull(s.events, s.buffer[:])
	return err
}

// endsWithinEvent reports whether the file itself shows that the event at s.position is its last, and is incomplete.
func (s *decryptedStream) endsWithinEvent() bool {
	if !s.plainLengths {
		return false
	}
	remaining := s.size - s.position
	if remaining < HeaderSize {
		return true
	}

	var stored [HeaderSize]byte
	_, err := s.file.ReadAt(stored[:], s.position)
	header := ParseHeader(stored[:])
	return err == nil && header.ValidLength() && header.Length > remaining
}

// failure returns the *ServerError for an error from the server. The result never matches io.EOF, which a caller would
// take for the end of the log.
func (s *decryptedStream) failure(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("it sent only %d of %d bytes", s.position, s.size)
	}
	return &ServerError{err}
}

func (s *decryptedStream) disconnect() {
	if s.events != nil {
		_ = s.events.Close()
		s.events = nil
	}
}

func (s *decryptedStream) Close() error {
	s.disconnect()
	s.err = os.ErrClosed
	return s.file.Close()
}
