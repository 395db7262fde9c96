package rowlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
)

// Magic is the start of every binary log, before its first event.
const Magic = "\xfebin"

// The header of every event, in version 4 of the format, which MySQL and MariaDB share:
// timestamp 4, type 1, server id 4, length 4, end position 4, flags 2.
const (
	HeaderSize     = 19
	TypeOffset     = 4
	ServerIDOffset = 5
	LengthOffset   = 9
	EndPosOffset   = 13
	flagsAt        = 17
	checksumSize   = 4
	// MaxEventSize is the largest max_allowed_packet of a replica, plus room for an event's overhead.
	MaxEventSize = 1<<30 + 1<<20
)

// Types of events. MariaDB's begin at 160.
const (
	QueryEvent         = 2
	StopEvent          = 3
	RotateEvent        = 4
	FormatEvent        = 15
	XIDEvent           = 16
	ExecuteLoadEvent   = 18 // LOAD DATA in a statement-based log
	TableMapEvent      = 19
	writeRowsV1        = 23
	updateRowsV1       = 24
	deleteRowsV1       = 25
	IncidentEvent      = 26
	HeartbeatEvent     = 27
	rowsQueryEvent     = 29
	writeRowsV2        = 30
	updateRowsV2       = 31
	deleteRowsV2       = 32
	GTIDEvent          = 33
	AnonymousEvent     = 34 // a transaction without a GTID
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
	lastCompressedRows   = 171 // the types after QueryCompressedEvent are compressed row events
)

// DescribeCompressed describes a compressed event type and the option that produces it. It returns "" for any other type.
func DescribeCompressed(kind byte) string {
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

// RowOperation returns INSERT, UPDATE or DELETE for a type of row event, compressed or not. It returns "" for any other type.
func RowOperation(kind byte) string {
	operations := []string{"INSERT", "UPDATE", "DELETE"}
	switch {
	case writeRowsV1 <= kind && kind <= deleteRowsV1:
		return operations[kind-writeRowsV1]
	case writeRowsV2 <= kind && kind <= deleteRowsV2:
		return operations[kind-writeRowsV2]
	case kind == partialUpdateRows:
		return "UPDATE"
	case QueryCompressedEvent < kind && kind <= lastCompressedRows:
		return operations[(kind-QueryCompressedEvent-1)%3]
	}
	return ""
}

// ErrEncrypted means that only the server can read a log.
var ErrEncrypted = errors.New("it is encrypted")

// CheckMagic returns an error unless a file's first bytes are those of an unencrypted binary log.
func CheckMagic(head []byte) error {
	switch string(head) {
	case Magic:
		return nil
	case "\xfdbin": // MySQL's
		return ErrEncrypted
	}
	return errors.New("not a binary log")
}

// ReadMagic consumes the first bytes of a file, and returns an error unless they are the magic number of an unencrypted
// binary log.
func ReadMagic(r io.Reader) error {
	head := make([]byte, len(Magic))
	if _, err := io.ReadFull(r, head); err != nil {
		return err
	}
	return CheckMagic(head)
}

// errDone ends the reading of a file without an error.
var errDone = errors.New("enough was read")

// event is one event, without its checksum.
type event struct {
	kind       byte
	server     uint32
	head, body []byte
}

// readFile calls visit for each complete event of a log from an offset on. If kinds are given, it visits only events of
// those types. visit can return errDone to stop without an error. An incomplete event at the end is ignored, because
// the server may still be writing it. An encrypted log is read through server; see [Open].
func readFile(ctx context.Context, server Server, path string, offset int64, visit func(event) error, kinds ...byte) error {
	log, err := Open(ctx, server, path, offset)
	if err != nil {
		return err
	}
	defer log.Close()

	err = readEvents(NewEventReader(log, log.Size-max(offset, int64(len(Magic)))), visit, kinds)
	if err != nil && !errors.Is(err, errDone) {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// readEvents calls visit for each complete event of r, until visit returns an error. If kinds is not empty, it skips
// events of other types. It ignores an incomplete event at the end.
func readEvents(r *EventReader, visit func(event) error, kinds []byte) error {
	for r.Remaining() >= HeaderSize {
		header, err := r.Peek()
		switch {
		case errors.Is(err, ErrPartialEvent):
			return nil
		case err != nil:
			return err
		case header.StartsEncryption():
			return ErrEncrypted
		case !header.ValidLength():
			return fmt.Errorf("invalid event size of %d bytes", header.Length)
		case header.Length > r.Remaining():
			return nil
		}

		if len(kinds) > 0 && !slices.Contains(kinds, header.Type) {
			if err := r.Skip(header.Length); err != nil {
				return err
			}
			continue
		}

		raw, err := r.Read(header)
		if err != nil {
			return err
		}
		if err := visit(eventOf(header, raw)); err != nil {
			return err
		}
	}
	return nil
}

// eventOf splits a raw event into header and body, and drops its checksum if it has one. A format description event
// always has one, but that checksum is not valid while the file is marked as in use.
func eventOf(header Header, raw []byte) event {
	isFormat := header.Type == FormatEvent && len(raw) >= HeaderSize+checksumSize
	if isFormat || HasChecksum(raw) {
		raw = raw[:len(raw)-checksumSize]
	}
	return event{kind: header.Type, server: header.ServerID, head: raw[:HeaderSize], body: raw[HeaderSize:]}
}
