package binlog

import (
	"errors"
	"fmt"
	"io"

	"resilver/watchdog/mysql/rowlog"
)

// extent describes how far a file's complete events reach.
type extent struct {
	last      int64 // the offset of the last complete event; 0 if there is none
	end       int64 // the offset after it
	truncated bool  // part of another event follows
	gtids     int   // the number of GTID events
	encrypted bool  // the events were read through the server
}

// event is one complete event of a file.
type event struct {
	offset int64
	length int64
	kind   byte
	time   uint32 // in seconds since 1970
	server uint32 // the server_id of the original writer
	// body follows the header, and includes the checksum. It is nil unless it was requested and is at most maxBodyBytes.
	// Of a larger query event it has the start, and then partial is set.
	body    []byte
	partial bool
	// checksumValid means that the event ends with the checksum of the rest.
	checksumValid bool
}

// maxBodyBytes is the size of the largest body that is kept in memory.
const maxBodyBytes = 1 << 20

// queryHeadBytes is how much of a larger query event is kept. The statement follows at most 64 KiB of status variables.
const queryHeadBytes = 128 << 10

// walk passes each complete event in the first limit bytes of a file to visit, until visit returns an error. The result
// has the offset at which the last complete event ends. relay says that the file is a relay log.
//
// An event's header has both its length and its end position. walk compares the two, to tell a corrupt length from an
// event that a crash cut off. In a relay log, the end positions of the source's events refer to the source's log.
// MariaDB 11.4 and later record no end position inside a transaction (binlog_legacy_event_pos).
func walk(o opener, path string, relay bool, limit int64, visit func(event) error) (extent, error) {
	return walkFrom(o, rowlog.Position{File: path, Offset: int64(len(rowlog.Magic))}, relay, limit, visit)
}

// walkFrom is like walk, but begins with the event at a given position.
func walkFrom(o opener, from rowlog.Position, relay bool, limit int64, visit func(event) error) (extent, error) {
	log, err := o.open(from.File, from.Offset)
	if err != nil {
		return extent{}, err
	}
	defer log.Close()

	e, err := readEvents(log, from.Offset, min(log.Size, limit), relay, visit)
	e.encrypted = log.Encrypted
	if err != nil {
		return extent{}, fmt.Errorf("%s: %w", from.File, err)
	}
	return e, nil
}

// readEvents passes each complete event in the first size bytes of a log to visit. file must stand at the event at start.
// The result has the offset at which the last complete event ends, and says whether a partial event follows. relay says
// that the log is a relay log. It is an error if an event's length or end position shows damage; see walk for the rules.
func readEvents(file io.Reader, start, size int64, relay bool, visit func(event) error) (extent, error) {
	e := extent{end: start}
	if size < e.end {
		return extent{truncated: true}, nil // created, but not written yet
	}

	var previousEnd uint32 // the end position that the previous event recorded
	omitsEnd := false      // inside a MariaDB transaction whose events record no end position

	r := rowlog.NewEventReader(file, size-e.end)
	for r.Remaining() >= rowlog.HeaderSize {
		header, err := r.Peek()
		if errors.Is(err, rowlog.ErrPartialEvent) {
			break
		}
		if err != nil {
			return e, err
		}

		end := header.EndPos
		omitsEnd = omitsEnd && end == 0
		if omitsEnd {
			end = previousEnd + uint32(header.Length)
		}
		continuesSourceLog := relay && previousEnd != 0 && end == previousEnd+uint32(header.Length)
		endMatches := end == uint32(e.end+header.Length) || continuesSourceLog
		incomplete := header.Length > r.Remaining()

		switch {
		case header.StartsEncryption():
			return e, rowlog.ErrEncrypted
		case !header.ValidLength(), header.Type == 0,
			e.end == int64(len(rowlog.Magic)) && header.Type != rowlog.FormatEvent,
			!endMatches && (!relay || incomplete):
			return e, fmt.Errorf("no valid event at position %d", e.end)
		case incomplete && omitsEnd && laterEventExists(r, previousEnd):
			return e, fmt.Errorf("the event at position %d claims to extend past the end of the log, but other events follow it", e.end)
		case incomplete:
			e.truncated = true
			return e, nil
		}

		current, err := readEvent(r, header, e.end, needsBody(header.Type))
		if err != nil {
			return e, err
		}
		if err := visit(current); err != nil {
			return e, err
		}

		switch header.Type {
		case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
			e.gtids++
			omitsEnd = header.Type == rowlog.MariaDBGTIDEvent
		}
		e.last = e.end
		e.end += header.Length
		previousEnd = end
	}

	e.truncated = r.Remaining() > 0
	return e, nil
}

// readEvent consumes the next event of r, given its header and its offset in the file. It keeps nothing of the event's
// body unless withBody is set; see [event] for the limits.
func readEvent(r *rowlog.EventReader, header rowlog.Header, at int64, withBody bool) (event, error) {
	e := event{offset: at, length: header.Length, kind: header.Type, time: header.Time, server: header.ServerID}

	if !withBody || header.Length-rowlog.HeaderSize > maxBodyBytes {
		if withBody && header.Type == rowlog.QueryEvent {
			head, err := r.Head(queryHeadBytes)
			if err != nil {
				return e, err
			}
			e.body, e.partial = head[rowlog.HeaderSize:], true
		}
		var err error
		e.checksumValid, err = r.Verify(header)
		return e, err
	}

	raw, err := r.Read(header)
	if err != nil {
		return e, err
	}
	e.body = raw[rowlog.HeaderSize:]
	e.checksumValid = rowlog.HasChecksum(raw)
	return e, nil
}

// laterEventExists reports whether the rest of the file holds an event header whose length and end position agree. r
// must stand at an event header, and position is where that header is in the log. The search starts after that header,
// goes byte by byte, and consumes what it reads.
func laterEventExists(r *rowlog.EventReader, position uint32) bool {
	for step := int64(rowlog.HeaderSize); r.Skip(step) == nil; step = 1 {
		position += uint32(step)

		header, err := r.Peek()
		if err != nil {
			return false
		}
		if header.Type != 0 && header.Length >= rowlog.HeaderSize && header.EndPos == position+uint32(header.Length) {
			return true
		}
	}
	return false
}
