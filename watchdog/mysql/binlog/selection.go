package binlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// Selection is a list of scanned transactions that can be copied into one log. Adjacent ones take no further memory.
// Those of an encrypted log can be copied only until the context of their scan ends.
type Selection struct {
	runs  []run
	Count int
	Bytes int64
}

// run is a series of adjacent transactions.
type run struct{ format, events FileRange }

// Add appends a transaction.
func (s *Selection) Add(t Scanned) {
	s.Count++
	s.Bytes += t.events.Length

	if len(s.runs) > 0 {
		if last := &s.runs[len(s.runs)-1].events; last.File == t.events.File && last.Offset+last.Length == t.events.Offset {
			last.Length += t.events.Length
			return
		}
	}
	s.runs = append(s.runs, run{t.format, t.events})
}

// Write writes the transactions byte for byte as a binary log. The format description of each source file precedes that
// file's transactions.
func (s *Selection) Write(w io.Writer) error {
	files := fileCache{}
	defer files.close()

	if _, err := io.WriteString(w, rowlog.Magic); err != nil {
		return err
	}
	for i, r := range s.runs {
		if i == 0 || r.format != s.runs[i-1].format {
			var format bytes.Buffer
			if err := files.copy(&format, r.format); err != nil {
				return err
			}
			if _, err := w.Write(asContinuation(format.Bytes())); err != nil {
				return err
			}
		}
		if err := files.copy(w, r.events); err != nil {
			return err
		}
	}
	return nil
}

// asContinuation changes a format description event so that it says neither that its log is open, nor that the server has
// just started. The latter would make an applier drop its temporary tables at every repetition of the event.
func asContinuation(format []byte) []byte {
	const flagsOffset, createdOffset = 17, rowlog.HeaderSize + 2 + 50 // after the versions of the format and the server
	checksumOffset := len(format) - crc32.Size
	if checksumOffset < createdOffset+4 {
		return format
	}

	format[flagsOffset] = 0
	clear(format[createdOffset : createdOffset+4])
	return binary.LittleEndian.AppendUint32(format[:checksumOffset], crc32.ChecksumIEEE(format[:checksumOffset]))
}

// Filter reads a log that [Selection.Write] has written, and copies to w the transactions for which keep returns true.
// Each has its format description before it. The magic number is left out.
func Filter(w io.Writer, log io.Reader, keep func(gtidset.GTID) bool) error {
	if err := rowlog.ReadMagic(log); err != nil {
		return err
	}

	var format []byte // not yet written
	keeping := false
	for r := rowlog.NewEventReader(log, math.MaxInt64); ; {
		header, err := r.Peek()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case !header.ValidLength():
			return fmt.Errorf("an event claims a length of %d bytes", header.Length)
		}

		switch header.Type {
		case rowlog.FormatEvent:
			format, err = r.Read(header)
		case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
			var gtid gtidset.GTID
			var event []byte
			if gtid, event, err = readGTIDEvent(r, header); err != nil {
				return err
			}
			if keeping = keep(gtid); keeping {
				_, err = w.Write(append(format, event...))
				format = nil
			}
		default:
			if keeping {
				err = r.CopyTo(w, header)
			} else {
				err = r.Skip(header.Length)
			}
		}
		if err != nil {
			return err
		}
	}
}

func readGTIDEvent(r *rowlog.EventReader, header rowlog.Header) (gtidset.GTID, []byte, error) {
	if header.Length > maxBodyBytes {
		return gtidset.GTID{}, nil, fmt.Errorf("a GTID event claims a length of %d bytes", header.Length)
	}
	event, err := r.Read(header)
	if err != nil {
		return gtidset.GTID{}, nil, err
	}
	gtid, err := gtidset.ParseGTID(rowlog.ParseGTID(header.Type, header.ServerID, event[rowlog.HeaderSize:]))
	return gtid, event, err
}
