package binlog

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"time"

	"resilver/watchdog/mysql/rowlog"
)

// fileSummary is the result of a first pass over one log file.
type fileSummary struct {
	file          string
	extent        extent
	wanted        map[int64]string // the GTIDs of the wanted transactions, by their offset
	previousGTIDs *string          // the set of all GTIDs before this file; nil if it records none
	stoppedAt     time.Time        // of the clean shutdown that ended the file, if one did

	gtidList bool // previousGTIDs comes from the GTID list of a MariaDB binary log
}

// summarizeFile validates the events of a binary log, or of a relay log if relay is true, and returns a summary. The
// summary has the offset at which the last complete event ends, and the GTIDs that precede the log. It also has the
// offset of each transaction whose GTID satisfies want. next is the summary of the following file, or nil for the
// newest one. A crash may have truncated the newest file anywhere, but an older truncated file must pass
// checkTruncatedEnd.
func summarizeFile(o opener, path string, relay bool, next *fileSummary, want func(gtid string) bool) (fileSummary, error) {
	summary := fileSummary{file: path, wanted: map[int64]string{}}
	hasChecksums := false

	var err error
	summary.extent, err = walk(o, path, relay, math.MaxInt64, func(e event) error {
		// The format description is exempt, because it changes when the log is closed.
		if hasChecksums && !e.checksumValid && e.kind != rowlog.FormatEvent {
			return fmt.Errorf("the event at position %d is damaged", e.offset)
		}

		switch e.kind {
		case rowlog.FormatEvent:
			hasChecksums = checksumBytes(e.body) > 0

		case rowlog.StopEvent:
			summary.stoppedAt = time.Unix(int64(e.time), 0)

		case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent, rowlog.AnonymousEvent:
			gtid := rowlog.ParseGTID(e.kind, e.server, e.body)
			if gtid == "" {
				return fmt.Errorf("the transaction at position %d has no GTID", e.offset)
			}
			if want(gtid) {
				summary.wanted[e.offset] = gtid
			}

		case rowlog.PreviousGTIDsEvent, rowlog.GTIDListEvent:
			if e.kind == rowlog.GTIDListEvent && relay { // that list describes the source's log
				return nil
			}
			set, ok := parsePreviousGTIDs(e)
			summary.previousGTIDs = &set
			summary.gtidList = e.kind == rowlog.GTIDListEvent
			if !ok {
				return fmt.Errorf("the GTID set at position %d is truncated", e.offset)
			}
		}
		return nil
	})

	if err == nil && summary.extent.truncated && next != nil {
		err = checkTruncatedEnd(o, summary, *next)
	}
	if err != nil {
		return summary, fmt.Errorf("read a log: %w", err)
	}
	return summary, nil
}

// parsePreviousGTIDs decodes MySQL's Previous_gtids event or MariaDB's Gtid_list event. ok is false if it is truncated.
func parsePreviousGTIDs(e event) (set string, ok bool) {
	defer func() {
		if recover() != nil { // the parsers read out of range
			ok = false
		}
	}()

	if e.kind == rowlog.GTIDListEvent {
		return parseMariaDBGTIDList(e.body), true
	}
	return parseMySQLGTIDSet(e.body), true
}

// parseMariaDBGTIDList decodes the last GTID of each domain and server. It panics if b is too short.
func parseMariaDBGTIDList(b []byte) string {
	count := binary.LittleEndian.Uint32(b) & (1<<28 - 1) // the upper bits are flags
	b = b[4:]

	var gtids []string
	for range count {
		domain := binary.LittleEndian.Uint32(b)
		server := binary.LittleEndian.Uint32(b[4:])
		sequence := binary.LittleEndian.Uint64(b[8:])
		gtids = append(gtids, fmt.Sprintf("%d-%d-%d", domain, server, sequence))
		b = b[16:]
	}
	return strings.Join(gtids, ",")
}

// parseMySQLGTIDSet decodes the intervals of each server UUID and, in the tagged format, of each of its tags. It panics
// if b is too short.
func parseMySQLGTIDSet(b []byte) string {
	readUint64 := func() uint64 {
		n := binary.LittleEndian.Uint64(b)
		b = b[8:]
		return n
	}

	hasTags := b[7] != 0
	entries := readUint64()
	if hasTags { // the first and the last byte are the format
		entries = entries << 8 >> 16
	}

	text, lastUUID := "", ""
	for range entries {
		uuid := rowlog.FormatUUID(b)
		b = b[16:]
		if uuid != lastUUID {
			text += "," + uuid
			lastUUID = uuid
		}

		if hasTags {
			length := int(b[0] >> 1)
			if length > 0 {
				text += ":" + string(b[1:1+length])
			}
			b = b[1+length:]
		}

		for range readUint64() {
			first := readUint64()
			end := readUint64() // exclusive
			text += fmt.Sprintf(":%d", first)
			if end > first+1 {
				text += fmt.Sprintf("-%d", end-1)
			}
		}
	}
	return strings.TrimPrefix(text, ",")
}
