package binlog

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/mysql/rowlog"
)

// chunkedPiece is a source of one transaction, which it writes in chunks of a size.
type chunkedPiece struct {
	data []byte
	size int
}

func (p chunkedPiece) Next(_ context.Context, w io.Writer) (Piece, error) {
	for chunk := range slices.Chunk(p.data, p.size) {
		if _, err := w.Write(chunk); err != nil {
			return Piece{}, err
		}
	}
	return Piece{Name: "the piece", Transactions: 1}, nil
}

// sealedEvent returns an event of server 7, with a checksum.
func sealedEvent(kind byte, body []byte) []byte {
	e := append(make([]byte, rowlog.HeaderSize), body...)
	e[rowlog.TypeOffset], e[rowlog.ServerIDOffset] = kind, 7
	binary.LittleEndian.PutUint32(e[rowlog.LengthOffset:], uint32(len(e)+crc32.Size))
	return binary.LittleEndian.AppendUint32(e, crc32.ChecksumIEEE(e))
}

func formatEvent(started byte) []byte {
	return sealedEvent(rowlog.FormatEvent, append(make([]byte, 52), started, 0, 0, 0, rowlog.HeaderSize, 1))
}

// MySQL 8.0 rejects a sequence_number that starts again, unless the source's rotate event precedes it.
func TestRelayWriterResetsMySQLsLogicalClockForEachLog(t *testing.T) {
	format, commit := formatEvent(0), sealedEvent(rowlog.XIDEvent, make([]byte, 8))
	rotate := sealedEvent(rowlog.RotateEvent, []byte("\x04\x00\x00\x00\x00\x00\x00\x00archive.000001"))

	for kind, wantRotate := range map[byte][]byte{rowlog.GTIDEvent: rotate, rowlog.TaggedGTIDEvent: rotate, rowlog.MariaDBGTIDEvent: nil} {
		transaction := append(sealedEvent(kind, make([]byte, 42)), commit...)
		var log bytes.Buffer
		w := RelayWriter{out: &log}

		_, err := w.Write(slices.Concat(format, transaction, transaction, format, transaction, format))

		want := slices.Concat(format, wantRotate, transaction, transaction, format, wantRotate, transaction, format)
		if err != nil || !bytes.Equal(log.Bytes(), want) {
			t.Errorf("with GTID events of type %d: %v\n got %x\nwant %x", kind, err, log.Bytes(), want)
		}
	}
}

func TestRelayWriterChangesOnlyRotationsAndRepeatedStarts(t *testing.T) {
	query := func(text string) []byte {
		return sealedEvent(rowlog.QueryEvent, append(make([]byte, queryFixedSize+1), text...))
	}
	gtid, long := sealedEvent(rowlog.MariaDBGTIDEvent, make([]byte, 42)), query("DO '"+strings.Repeat("x", maxBodyBytes)+"'")

	piece := slices.Concat(formatEvent(1), formatEvent(1), formatEvent(2), gtid, long, query("ALTER INSTANCE ROTATE INNODB MASTER KEY"))
	want := slices.Concat(formatEvent(1), formatEvent(0), formatEvent(2), gtid, long, query("BEGIN"), query("COMMIT"))
	write := func(data []byte, size int) ([]byte, error) {
		var log bytes.Buffer
		w := RelayWriter{Source: chunkedPiece{data, size}, Events: NewEventTracker(nil, nil, false)}
		_, err := w.WritePiece(t.Context(), &log)
		return log.Bytes(), err
	}

	for _, size := range []int{1, 7, rowlog.HeaderSize, len(piece)} {
		if got, err := write(piece, size); err != nil || !bytes.Equal(got, want) {
			t.Errorf("in chunks of %d: %d bytes, %v; want %d bytes", size, len(got), err, len(want))
		}
	}
	for problem, data := range map[string][]byte{
		"ends within an event": piece[:len(piece)-1], "has 0 transactions": formatEvent(1), "invalid event size": make([]byte, 100),
	} {
		if _, err := write(data, 7); err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("got %v, want %q", err, problem)
		}
	}
}
