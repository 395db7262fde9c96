package crash

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// A former primary has real binary logs: the product finds in them what only this server has,
// archives it and takes it back. Their events are those of MySQL 9.7.4, which wrote two rows.
const sampleBinlog = "../../../watchdog/mysql/binlog/testdata/mysql/binlog.000002"

// checksumSize is that of the checksum which ends each event.
const checksumSize = 4

// splitEvents are those of a log, one by one.
func splitEvents(log []byte) (out [][]byte) {
	for rest := log[len(rowlog.Magic):]; len(rest) >= rowlog.HeaderSize; {
		n := binary.LittleEndian.Uint32(rest[rowlog.LengthOffset:])
		out, rest = append(out, rest[:n]), rest[n:]
	}
	return out
}

// binlogWriter is the log that a server writes.
type binlogWriter struct {
	dir    string
	number int
}

func (b binlogWriter) path() string {
	return filepath.Join(b.dir, fmt.Sprintf("binlog.%06d", b.number))
}

// rotate begins another log, with the set of all before it at its head.
func (b *binlogWriter) rotate(before string, now time.Time, owner int) error {
	b.number++
	index, err := os.OpenFile(filepath.Join(b.dir, "binlog.index"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(index, "./"+filepath.Base(b.path()))
	if err := errors.Join(err, index.Close(), os.WriteFile(b.path(), []byte(rowlog.Magic), 0o640), os.Chown(b.path(), owner, owner)); err != nil {
		return err
	}
	real, err := os.ReadFile(sampleBinlog)
	if err != nil {
		return err
	}
	return b.write(now, splitEvents(real)[0], previousGTIDsEvent(before))
}

// write adds events, as at their place in this log.
func (b *binlogWriter) write(now time.Time, events ...[]byte) error {
	log, err := os.ReadFile(b.path())
	if err != nil {
		return err
	}
	for _, e := range events {
		e = bytes.Clone(e)
		binary.LittleEndian.PutUint32(e, uint32(now.Unix()))
		binary.LittleEndian.PutUint32(e[rowlog.ServerIDOffset:], 2)
		binary.LittleEndian.PutUint32(e[rowlog.EndPosOffset:], uint32(len(log)+len(e)))
		binary.LittleEndian.PutUint32(e[len(e)-checksumSize:], crc32.ChecksumIEEE(e[:len(e)-checksumSize]))
		log = append(log, e...)
	}
	return os.WriteFile(b.path(), log, 0o640)
}

// errantEvents are the two transactions that only this server has.
func errantEvents() (out [][]byte, err error) {
	real, err := os.ReadFile(sampleBinlog)
	if err != nil {
		return nil, err
	}
	commits := 0
	for _, e := range splitEvents(real)[2:] {
		if out = append(out, e); e[rowlog.TypeOffset] == rowlog.XIDEvent {
			commits++
		}
		if commits == 2 {
			break
		}
	}
	return out, nil
}

func newEvent(kind byte, body []byte) []byte {
	e := make([]byte, rowlog.HeaderSize, rowlog.HeaderSize+len(body)+checksumSize)
	e[rowlog.TypeOffset] = kind
	e = append(append(e, body...), make([]byte, checksumSize)...)
	binary.LittleEndian.PutUint32(e[rowlog.LengthOffset:], uint32(len(e)))
	return e
}

// previousGTIDsEvent is the event with the set of all before a log.
func previousGTIDsEvent(set string) []byte {
	runs := slices.Collect(gtidset.Intervals(set))
	body := binary.LittleEndian.AppendUint64(nil, uint64(len(runs)))
	for _, r := range runs {
		id, _ := hex.DecodeString(strings.ReplaceAll(r.Source.UUID(), "-", ""))
		body = binary.LittleEndian.AppendUint64(append(body, id...), 1)
		body = binary.LittleEndian.AppendUint64(body, r.First)
		body = binary.LittleEndian.AppendUint64(body, r.Last+1)
	}
	return newEvent(rowlog.PreviousGTIDsEvent, body)
}
