package rowlog

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"resilver/watchdog/sys/safefile"
)

// Magic is what a log begins with, and the number of bytes before its first event.
const Magic = "\xfebin"

// The frame of every event (MySQL and MariaDB alike, version 4 of the format):
// timestamp 4, type 1, server id 4, length 4, end position 4, flags 2.
const (
	HeaderSize     = 19
	TypeOffset     = 4
	ServerIDOffset = 5
	LengthOffset   = 9
	EndPosOffset   = 13
	flagsAt        = 17
	checksumSize   = 4
	// MaxEventSize is max_allowed_packet of a replica at most, and what is around a row.
	MaxEventSize = 1<<30 + 1<<20
)

// Types of events. MariaDB's begin at 160.
const (
	QueryEvent         = 2
	StopEvent          = 3
	RotateEvent        = 4
	FormatEvent        = 15
	XIDEvent           = 16
	TableMapEvent      = 19
	writeRowsV1        = 23
	updateRowsV1       = 24
	deleteRowsV1       = 25
	HeartbeatEvent     = 27
	rowsQueryEvent     = 29
	writeRowsV2        = 30
	updateRowsV2       = 31
	deleteRowsV2       = 32
	GTIDEvent          = 33
	AnonymousEvent     = 34 // a transaction without an id
	PreviousGTIDsEvent = 35
	XAPrepareEvent     = 38
	partialUpdateRows  = 39
	PayloadEvent       = 40 // all of a transaction, compressed
	Heartbeat2Event    = 41
	TaggedGTIDEvent    = 42 // from 8.4

	annotateRowsEvent    = 160
	CheckpointEvent      = 161
	MariaDBGTIDEvent     = 162
	GTIDListEvent        = 163
	StartEncryptionEvent = 164
	QueryCompressedEvent = 165
	lastCompressedRows   = 171 // those after QueryCompressedEvent are rows
)

// Compressed names a compressed event and the option that has it written; empty for any other.
func Compressed(kind byte) string {
	switch {
	case kind == PayloadEvent:
		return "a compressed transaction (binlog_transaction_compression)"
	case kind == QueryCompressedEvent:
		return "a compressed statement (log_bin_compress)"
	case kind > QueryCompressedEvent && kind <= lastCompressedRows:
		return "a compressed transaction (log_bin_compress)"
	}
	return ""
}

// ErrEncrypted means that a log can be read by its server alone.
var ErrEncrypted = errors.New("it is encrypted")

// CheckMagic says by a file's first bytes whether it is a log that can be read.
func CheckMagic(head []byte) error {
	switch string(head) {
	case Magic:
		return nil
	case "\xfdbin": // MySQL's
		return ErrEncrypted
	}
	return errors.New("not a binary log")
}

// errDone ends the reading of a file without an error.
var errDone = errors.New("enough was read")

// event is one event, without its checksum.
type event struct {
	kind       byte
	server     uint32
	head, body []byte
}

// readFile shows the whole events of a file from a position on, of those kinds alone where
// any are given. One that is not whole at its end is being written.
func readFile(path string, at int64, show func(event) error, kinds ...byte) error {
	f, err := safefile.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	head := make([]byte, len(Magic))
	if _, err = io.ReadFull(f, head); err == nil {
		err = CheckMagic(head)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	at = max(at, int64(len(Magic)))
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if _, err := f.Seek(at, io.SeekStart); err != nil {
		return err
	}
	if err := readEvents(bufio.NewReaderSize(f, 1<<18), info.Size()-at, show, kinds); err != nil && !errors.Is(err, errDone) {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func readEvents(r *bufio.Reader, left int64, show func(event) error, kinds []byte) error {
	for left >= HeaderSize {
		head, err := r.Peek(HeaderSize)
		if err != nil {
			return err
		}
		length := int64(binary.LittleEndian.Uint32(head[LengthOffset:]))
		if length < HeaderSize || length > MaxEventSize {
			return fmt.Errorf("invalid event size of %d bytes", length)
		}
		if left -= length; left < 0 {
			return nil
		}
		if len(kinds) > 0 && !slices.Contains(kinds, head[TypeOffset]) {
			if _, err := r.Discard(int(length)); err != nil {
				return err
			}
			continue
		}
		whole := make([]byte, length)
		if _, err := io.ReadFull(r, whole); err != nil {
			return err
		}
		if err := show(eventOf(whole)); err != nil {
			return err
		}
	}
	return nil
}

// eventOf takes the checksum off an event that has one. Events of several servers are in
// one relay log, so that the beginning of the file does not tell. A format always has one,
// made before the event was marked as that of a file in use.
func eventOf(whole []byte) event {
	if n := len(whole) - checksumSize; n >= HeaderSize && (whole[TypeOffset] == FormatEvent || crc32.ChecksumIEEE(whole[:n]) == binary.LittleEndian.Uint32(whole[n:])) {
		whole = whole[:n]
	}
	return event{kind: whole[TypeOffset], server: binary.LittleEndian.Uint32(whole[ServerIDOffset:]), head: whole[:HeaderSize], body: whole[HeaderSize:]}
}
