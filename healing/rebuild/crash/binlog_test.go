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

// sampleBinlog was written by MySQL 9.7.4. A simulated former primary has real binary logs made of its events, so
// that the product can find the two errant rows in them, archive them and roll them back.
const sampleBinlog = "../../../watchdog/mysql/binlog/testdata/mysql/binlog.000002"

// checksumSize is the length of the checksum at the end of each event.
const checksumSize = 4

// splitEvents splits the contents of a binary log into its events.
func splitEvents(log []byte) (events [][]byte) {
	rest := log[len(rowlog.Magic):]
	for len(rest) >= rowlog.HeaderSize {
		length := binary.LittleEndian.Uint32(rest[rowlog.LengthOffset:])
		events = append(events, rest[:length])
		rest = rest[length:]
	}
	return events
}

// binlogWriter writes the binary logs of a simulated server.
type binlogWriter struct {
	dir    string
	number int // of the current log
}

func (b binlogWriter) path() string {
	return filepath.Join(b.dir, fmt.Sprintf("binlog.%06d", b.number))
}

// rotate starts the next log and adds it to the index. previousGTIDs is the set of all transactions before that log.
func (b *binlogWriter) rotate(previousGTIDs string, now time.Time, owner int) error {
	b.number++
	index, err := os.OpenFile(filepath.Join(b.dir, "binlog.index"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(index, "./"+filepath.Base(b.path()))
	if err := errors.Join(err, index.Close(), writeOwnedFile(b.path(), rowlog.Magic, owner)); err != nil {
		return err
	}

	sample, err := os.ReadFile(sampleBinlog)
	if err != nil {
		return err
	}
	formatDescription := splitEvents(sample)[0]
	return b.write(now, formatDescription, previousGTIDsEvent(previousGTIDs))
}

// write appends events to the current log, with the timestamp, server id, position and checksum that they need there.
func (b *binlogWriter) write(now time.Time, events ...[]byte) error {
	log, err := os.ReadFile(b.path())
	if err != nil {
		return err
	}

	for _, event := range events {
		event = bytes.Clone(event)
		checksumOffset := len(event) - checksumSize
		binary.LittleEndian.PutUint32(event, uint32(now.Unix()))
		binary.LittleEndian.PutUint32(event[rowlog.ServerIDOffset:], 2)
		binary.LittleEndian.PutUint32(event[rowlog.EndPosOffset:], uint32(len(log)+len(event)))
		binary.LittleEndian.PutUint32(event[checksumOffset:], crc32.ChecksumIEEE(event[:checksumOffset]))
		log = append(log, event...)
	}
	return os.WriteFile(b.path(), log, 0o640)
}

// errantEvents returns the events of the first two transactions in sampleBinlog.
func errantEvents() (events [][]byte, err error) {
	sample, err := os.ReadFile(sampleBinlog)
	if err != nil {
		return nil, err
	}

	commits := 0
	for _, event := range splitEvents(sample)[2:] {
		events = append(events, event)
		if event[rowlog.TypeOffset] == rowlog.XIDEvent {
			commits++
		}
		if commits == 2 {
			break
		}
	}
	return events, nil
}

// newEvent returns an event with its type and length set. binlogWriter.write fills in the rest of the header and
// the checksum.
func newEvent(eventType byte, body []byte) []byte {
	event := make([]byte, rowlog.HeaderSize, rowlog.HeaderSize+len(body)+checksumSize)
	event[rowlog.TypeOffset] = eventType
	event = append(event, body...)
	event = append(event, make([]byte, checksumSize)...)
	binary.LittleEndian.PutUint32(event[rowlog.LengthOffset:], uint32(len(event)))
	return event
}

// previousGTIDsEvent encodes a GTID set as the Previous_gtids event at the head of a log.
func previousGTIDsEvent(set string) []byte {
	intervals := slices.Collect(gtidset.Intervals(set))
	body := binary.LittleEndian.AppendUint64(nil, uint64(len(intervals)))
	for _, interval := range intervals {
		uuid, _ := hex.DecodeString(strings.ReplaceAll(interval.Source.UUID(), "-", ""))
		body = append(body, uuid...)
		body = binary.LittleEndian.AppendUint64(body, 1) // the number of intervals for this UUID
		body = binary.LittleEndian.AppendUint64(body, interval.First)
		body = binary.LittleEndian.AppendUint64(body, interval.Last+1)
	}
	return newEvent(rowlog.PreviousGTIDsEvent, body)
}
