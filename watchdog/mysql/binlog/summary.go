package binlog

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"

	"resilver/watchdog/mysql/rowlog"
)

// fileSummary is what one file tells.
type fileSummary struct {
	file          string
	extent        extent
	wanted        map[int64]string // the wanted transactions, by where they begin
	previousGTIDs *string          // the set of all before it, nil where it has none

	gtidList bool // head comes from the GTID list of a MariaDB binary log
}

// summarizeFile reads the names of a log's transactions. next is the file that follows it, or nil for the newest one, which
// a crash may have cut off anywhere.
func summarizeFile(path string, relay bool, next *fileSummary, want func(gtid string) bool) (fileSummary, error) {
	s, sums := fileSummary{file: path, wanted: map[int64]string{}}, false
	var err error
	s.extent, err = walk(path, relay, math.MaxInt64, func(e event) error {
		if sums && !e.checksumValid && e.kind != rowlog.FormatEvent { // that one changes as the log is closed
			return fmt.Errorf("the event at position %d is damaged", e.offset)
		}
		switch e.kind {
		case rowlog.FormatEvent:
			sums = checksumBytes(e.body) > 0
		case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent, rowlog.AnonymousEvent:
			name := rowlog.ParseGTID(e.kind, e.server, e.body)
			if name == "" {
				return fmt.Errorf("the transaction at position %d has no GTID", e.offset)
			}
			if want(name) {
				s.wanted[e.offset] = name
			}
		case rowlog.PreviousGTIDsEvent, rowlog.GTIDListEvent:
			if e.kind == rowlog.GTIDListEvent && relay { // it is the source's
				return nil
			}
			s.gtidList = e.kind == rowlog.GTIDListEvent
			text, known := parsePreviousGTIDs(e)
			if s.previousGTIDs = &text; !known {
				return fmt.Errorf("the GTID set at position %d is truncated", e.offset)
			}
		}
		return nil
	})
	if err == nil && s.extent.truncated && next != nil {
		err = checkTruncatedEnd(s, *next)
	}
	if err != nil {
		return s, fmt.Errorf("read a log: %w", err)
	}
	return s, nil
}

// parsePreviousGTIDs is the set of all before a log, as its first events have it.
func parsePreviousGTIDs(e event) (set string, known bool) {
	defer func() {
		if recover() != nil { // it is shorter than it says
			known = false
		}
	}()
	if e.kind == rowlog.GTIDListEvent {
		return parseMariaDBGTIDList(e.body), true
	}
	return parseMySQLGTIDSet(e.body), true
}

// parseMariaDBGTIDList is MariaDB's: the last transaction of each writer in each domain.
func parseMariaDBGTIDList(b []byte) string {
	var all []string
	for n := binary.LittleEndian.Uint32(b) & (1<<28 - 1); n > 0; n-- {
		domain, server, last := b[4:], b[8:], b[12:]
		all = append(all, fmt.Sprintf("%d-%d-%d", binary.LittleEndian.Uint32(domain), binary.LittleEndian.Uint32(server), binary.LittleEndian.Uint64(last)))
		b = b[16:]
	}
	return strings.Join(all, ",")
}

// parseMySQLGTIDSet is MySQL's: the intervals of each server, and where there are any of each of its tags.
func parseMySQLGTIDSet(b []byte) (text string) {
	number := binary.LittleEndian.Uint64
	servers, tags := number(b), b[7] != 0
	if tags {
		servers = servers << 8 >> 16
	}
	last := ""
	for b = b[8:]; servers > 0; servers-- {
		id := rowlog.UUID(b)
		if b = b[16:]; id != last {
			text += "," + id
		}
		if last = id; tags {
			length := int(b[0] >> 1)
			if length > 0 {
				text += ":" + string(b[1:1+length])
			}
			b = b[1+length:]
		}
		intervals := number(b)
		for b = b[8:]; intervals > 0; intervals-- {
			if text += fmt.Sprintf(":%d", number(b)); number(b[8:]) > number(b)+1 {
				text += fmt.Sprintf("-%d", number(b[8:])-1)
			}
			b = b[16:]
		}
	}
	return strings.TrimPrefix(text, ",")
}
