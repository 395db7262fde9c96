package binlog

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// extent is how far a file's events go.
type extent struct {
	last  int64 // where the last whole event begins; 0: there is none
	end   int64 // where it ends
	torn  bool  // the first part of one more event follows
	gtids int   // how many of the events name a transaction
}

// event is one whole event of a file.
type event struct {
	at, length int64
	kind       byte
	server     uint32 // by server_id, which wrote it first
	// body is what follows the header, with the checksum; only of kinds that
	// say where a transaction begins and ends, and not of longer ones than shown.
	body []byte
	// sealed says that the event ends with the checksum of the rest.
	sealed bool
}

// shown bounds the bodies that are looked into.
const shown = 1 << 20

// walk follows the events' lengths through the first bytes of a file, up to
// limit, and shows each event, for as long as that is no error. Each names its own end, by which a length gone
// wrong is told from an event that a crash cut off; those in a relay log that
// came from the source name their end there, one after the other. MariaDB's from
// 11.4 on name none within a transaction (binlog_legacy_event_pos).
func walk(path string, relay bool, limit int64, show func(event) error) (extent, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return extent{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return extent{}, err
	}
	e, err := events(bufio.NewReader(f), min(info.Size(), limit), relay, show)
	if err != nil {
		return extent{}, fmt.Errorf("%s: %w", path, err)
	}
	return e, nil
}

func events(r *bufio.Reader, size int64, relay bool, show func(event) error) (extent, error) {
	e := extent{end: int64(len(rowlog.Magic))}
	before := uint32(0) // the end that the event before names
	within := false     // a transaction of MariaDB's has begun, and no event named its end since
	if size < e.end {
		return extent{torn: true}, nil // made, and nothing written yet
	}
	head := make([]byte, len(rowlog.Magic))
	if _, err := io.ReadFull(r, head); err != nil {
		return e, err
	}
	if err := rowlog.CheckMagic(head); err != nil {
		return e, err
	}
	for e.end < size {
		left := size - e.end
		if left < rowlog.HeaderSize {
			e.torn = true
			return e, nil
		}
		h := make([]byte, rowlog.HeaderSize)
		if _, err := io.ReadFull(r, h); err != nil {
			return e, err
		}
		length := int64(binary.LittleEndian.Uint32(h[rowlog.LengthOffset:]))
		ends := binary.LittleEndian.Uint32(h[rowlog.EndPosOffset:])
		if within = within && ends == 0; within {
			ends = before + uint32(length)
		}
		follows := ends == uint32(e.end+length) || relay && before != 0 && ends == before+uint32(length)
		switch {
		case h[rowlog.TypeOffset] == rowlog.StartEncryptionEvent:
			return e, rowlog.ErrEncrypted
		case length < rowlog.HeaderSize || length > rowlog.MaxEventSize || h[rowlog.TypeOffset] == 0,
			e.last == 0 && h[rowlog.TypeOffset] != rowlog.FormatEvent,
			!follows && (!relay || length > left):
			return e, fmt.Errorf("no valid event at position %d", e.end)
		}
		if length > left {
			if within && names(r, before+rowlog.HeaderSize) {
				return e, fmt.Errorf("the event at position %d claims to extend past the end of the log, but other events follow it", e.end)
			}
			e.torn = true
			return e, nil
		}
		seen := event{at: e.end, length: length, kind: h[rowlog.TypeOffset], server: binary.LittleEndian.Uint32(h[rowlog.ServerIDOffset:])}
		if err := seen.read(r, h); err != nil {
			return e, err
		}
		if err := show(seen); err != nil {
			return e, err
		}
		switch h[rowlog.TypeOffset] {
		case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
			e.gtids++
			within = h[rowlog.TypeOffset] == rowlog.MariaDBGTIDEvent
		}
		e.last, e.end, before = e.end, e.end+length, ends
	}
	return e, nil
}

// read reads what follows the header.
func (e *event) read(r io.Reader, header []byte) error {
	sum := crc32.NewIEEE()
	_, _ = sum.Write(header)
	rest, tail := e.length-rowlog.HeaderSize, make([]byte, min(crc32.Size, e.length-rowlog.HeaderSize))
	if bounds(e.kind) && rest <= shown {
		e.body = make([]byte, rest)
		if _, err := io.ReadFull(r, e.body); err != nil {
			return err
		}
		r = bytes.NewReader(e.body)
	}
	if _, err := io.CopyN(sum, r, rest-int64(len(tail))); err != nil {
		return err
	}
	if _, err := io.ReadFull(r, tail); err != nil {
		return err
	}
	e.sealed = len(tail) == crc32.Size && sum.Sum32() == binary.LittleEndian.Uint32(tail)
	return nil
}

// names says whether an event that names its end begins anywhere in the rest of
// a file, which begins at a position.
func names(r *bufio.Reader, at uint32) bool {
	for ; ; at++ {
		h, err := r.Peek(rowlog.HeaderSize)
		if err != nil {
			return false
		}
		length := binary.LittleEndian.Uint32(h[rowlog.LengthOffset:])
		if h[rowlog.TypeOffset] != 0 && length >= rowlog.HeaderSize && binary.LittleEndian.Uint32(h[rowlog.EndPosOffset:]) == at+length {
			return true
		}
		if _, err := r.Discard(1); err != nil {
			return false
		}
	}
}
