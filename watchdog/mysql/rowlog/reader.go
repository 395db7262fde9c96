package rowlog

import (
	"bufio"
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"
)

// Header is the fixed part at the start of every event.
type Header struct {
	Time     uint32 // in seconds since 1970
	Type     byte
	ServerID uint32 // of the server that first wrote the event
	Length   int64  // of the whole event
	EndPos   uint32 // where the event claims to end
	Flags    uint16
}

// ParseHeader decodes the first HeaderSize bytes of b.
func ParseHeader(b []byte) Header {
	return Header{
		Time:     binary.LittleEndian.Uint32(b),
		Type:     b[TypeOffset],
		ServerID: binary.LittleEndian.Uint32(b[ServerIDOffset:]),
		Length:   int64(binary.LittleEndian.Uint32(b[LengthOffset:])),
		EndPos:   binary.LittleEndian.Uint32(b[EndPosOffset:]),
		Flags:    binary.LittleEndian.Uint16(b[flagsAt:]),
	}
}

// ValidLength reports whether a server could have written an event of this length.
func (h Header) ValidLength() bool {
	return HeaderSize <= h.Length && h.Length <= MaxEventSize
}

// Artificial reports whether the server has created the event for a replica, instead of reading it from a log.
func (h Header) Artificial() bool {
	const artificial = 0x20
	return h.Flags&artificial != 0
}

// StartsEncryption reports whether the events after this one are encrypted. When MariaDB sends a log decrypted, it
// keeps the Start_encryption event, but marks it as ignorable.
func (h Header) StartsEncryption() bool {
	const ignorable = 0x80
	return h.Type == StartEncryptionEvent && h.Flags&ignorable == 0
}

// EventReader splits a binary log or relay log into events. For each event, call Peek and then one of
// Read, Verify, CopyTo and Skip. In between, check Header.ValidLength and Remaining: only the caller knows
// whether an incomplete event means damage, a crash, or a write in progress.
type EventReader struct {
	r         *bufio.Reader
	remaining int64
}

// maxReadBuffer is the read size for large logs.
const maxReadBuffer = 256 << 10

// NewEventReader returns a reader for the events in the next size bytes of r. r must be at the start of an event.
func NewEventReader(r io.Reader, size int64) *EventReader {
	buffer := max(HeaderSize, min(size, maxReadBuffer))
	return &EventReader{r: bufio.NewReaderSize(r, int(buffer)), remaining: size}
}

// Remaining returns the number of bytes from the start of the next event to the end.
func (r *EventReader) Remaining() int64 {
	return r.remaining
}

// Peek returns the header of the next event without consuming it.
func (r *EventReader) Peek() (Header, error) {
	b, err := r.r.Peek(HeaderSize)
	if err != nil {
		return Header{}, err
	}
	return ParseHeader(b), nil
}

// Head returns a copy of the first n bytes of the next event without consuming it. n must exceed neither the event's length
// nor 256 KiB.
func (r *EventReader) Head(n int) ([]byte, error) {
	head, err := r.r.Peek(n)
	return slices.Clone(head), err
}

// Read consumes the next event and returns all of its bytes, including header and checksum. h is that event's header,
// from [EventReader.Peek].
func (r *EventReader) Read(h Header) ([]byte, error) {
	r.remaining -= h.Length

	event := make([]byte, h.Length)
	_, err := io.ReadFull(r.r, event)
	return event, err
}

// Verify consumes the event without keeping it in memory, and reports whether it ends with a valid checksum.
func (r *EventReader) Verify(h Header) (hasChecksum bool, err error) {
	if h.Length < HeaderSize+checksumSize {
		return false, r.Skip(h.Length)
	}
	if h.Length <= int64(r.r.Size()) {
		event, err := r.r.Peek(int(h.Length))
		if err != nil {
			return false, err
		}
		return HasChecksum(event), r.Skip(h.Length)
	}
	r.remaining -= h.Length

	sum := crc32.NewIEEE()
	if _, err := io.CopyN(sum, r.r, h.Length-checksumSize); err != nil {
		return false, err
	}
	var stored [checksumSize]byte
	if _, err := io.ReadFull(r.r, stored[:]); err != nil {
		return false, err
	}
	return sum.Sum32() == binary.LittleEndian.Uint32(stored[:]), nil
}

// CopyTo consumes the event and writes it to w, without keeping it in memory.
func (r *EventReader) CopyTo(w io.Writer, h Header) error {
	for left := h.Length; left > 0; {
		part, err := r.r.Peek(int(min(left, int64(r.r.Size()))))
		if err != nil {
			return err
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
		left -= int64(len(part))
		_ = r.Skip(int64(len(part))) // it is buffered
	}
	return nil
}

// Skip consumes n bytes: the length of an event, or fewer when searching a damaged log.
func (r *EventReader) Skip(n int64) error {
	r.remaining -= n

	_, err := r.r.Discard(int(n))
	return err
}

// HasChecksum reports whether an event ends with the checksum of the rest. A relay log holds events of
// several servers, so the start of the file does not tell whether checksums are enabled.
func HasChecksum(event []byte) bool {
	n := len(event) - checksumSize
	return n >= HeaderSize && crc32.ChecksumIEEE(event[:n]) == binary.LittleEndian.Uint32(event[n:])
}
