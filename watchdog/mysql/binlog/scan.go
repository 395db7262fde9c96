package binlog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"regexp"
	"slices"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// ErrStopScan ends [Logs.Scan] without an error, if a visitor returns it.
var ErrStopScan = errors.New("the scan was stopped")

// ErrIncident means that a log has an incident event, which stands for changes that are missing from it.
var ErrIncident = errors.New("mysqld failed to log a write (LOST_EVENTS)")

// Scanned is a complete transaction that [Logs.Scan] has found. It lies within one file.
type Scanned struct {
	GTID gtidset.GTID
	// Time is MySQL's original commit time. MariaDB logs none, so there it is the time of the last event. That is when
	// the committing statement began, or when a replica applied it, and it follows SET timestamp.
	Time time.Time
	// CreatesTemporaryTable means that later statements may depend on a table that no backup contains.
	CreatesTemporaryTable bool

	format, events FileRange
	headLength     int64 // of the GTID event
}

// End returns the position after the transaction's last event.
func (t Scanned) End() rowlog.Position {
	return rowlog.Position{File: t.events.File, Offset: t.events.Offset + t.events.Length}
}

// Fingerprint is like [FingerprintOf], but covers only the GTID event. So it is cheap, and says nothing about the rows.
func (t Scanned) Fingerprint() (Fingerprint, error) {
	head := t.events
	head.Length = t.headLength
	return FingerprintOf(Transaction{GTID: t.GTID.String(), Events: []FileRange{head}})
}

// Visitor receives what [Logs.Scan] finds. An error ends the scan.
type Visitor struct {
	// File gets the set of all transactions before a log, when the scan passes that log's start.
	File        func(previous gtidset.Set) error
	Transaction func(Scanned) error
	// Incident gets the path of the log at each incident event. If it is nil, the first one ends the scan with [ErrIncident].
	Incident func(file string)
}

// NewestAfter returns the start of the newest binary log for which accept returns true. accept gets the set of all
// transactions before that log. If it accepts none, found is false and start is that of the oldest readable log.
func (l Logs) NewestAfter(ctx context.Context, accept func(previous gtidset.Set) bool) (start rowlog.Position, found bool, err error) {
	files, err := l.files()
	if err != nil {
		return start, false, fmt.Errorf("list logs: %w", err)
	}

	for i, path := range slices.Backward(files) {
		text, err := readPreviousGTIDs(l.opener(ctx), path)
		if err != nil && i > 0 && i == len(files)-1 {
			continue // the server may be creating it; otherwise the scan will report it
		}
		if err != nil {
			return start, false, err
		}
		start = rowlog.Position{File: path}
		previous, err := gtidset.Parse(text)
		if err != nil || accept(previous) {
			return start, err == nil, err
		}
	}
	return start, false, nil
}

// Scan reads the binary logs once, from a position between two transactions to their end, and verifies their checksums.
// Unlike [Logs.Find], it keeps nothing in memory. The server may keep writing meanwhile.
//
// A transaction that is cut off at the end of a file is left out. Visitor.File tells whether it was committed. An unfinished
// transaction anywhere else is an error.
func (l Logs) Scan(ctx context.Context, from rowlog.Position, visit Visitor) error {
	files, err := l.files()
	if err != nil {
		return fmt.Errorf("list logs: %w", err)
	}
	first := slices.Index(files, from.File)
	if first < 0 {
		return fmt.Errorf("%s: %w", from.File, fs.ErrNotExist)
	}

	shared := &window{opener: l.opener(ctx)}
	for _, path := range files[first:] {
		if err := scanFile(shared, rowlog.Position{File: path, Offset: from.Offset}, visit); errors.Is(err, ErrStopScan) {
			return nil
		} else if err != nil {
			return err
		}
		from.Offset = 0
	}
	return nil
}

// scanFile passes the transactions of one log to visit, from a position on.
func scanFile(shared *window, from rowlog.Position, visit Visitor) error {
	s := &fileScanner{ctx: shared.ctx, visit: visit}
	s.assembler = transactionAssembler{file: from.File, wanted: map[int64]string{}}

	// The format description applies to the whole file.
	log, err := shared.open(from.File, 0)
	if err != nil {
		return err
	}
	if log.Encrypted {
		s.assembler.decrypted = &decryptedLog{window: shared}
	}
	_, err = readEvents(log, int64(len(rowlog.Magic)), log.Size, false, func(e event) error {
		if err := s.addEvent(e); err != nil || from.Offset <= e.offset+e.length {
			return err
		}
		return errStopReading
	})
	_ = log.Close()

	switch {
	case errors.Is(err, errStopReading):
		_, err = walkFrom(shared.opener, from, false, math.MaxInt64, s.addEvent)
	case err != nil:
		err = fmt.Errorf("%s: %w", from.File, err)
	}
	return err
}

// fileScanner turns the events of one log into calls of a Visitor.
type fileScanner struct {
	ctx       context.Context
	visit     Visitor
	assembler transactionAssembler
	current   Scanned
}

var createTemporaryTable = regexp.MustCompile(`(?i)^CREATE\s+(OR\s+REPLACE\s+)?TEMPORARY\s`)

func (s *fileScanner) addEvent(e event) error {
	if s.assembler.checksum > 0 && !e.checksumValid && e.kind != rowlog.FormatEvent {
		return fmt.Errorf("the event at position %d is damaged", e.offset)
	}

	switch e.kind {
	case rowlog.IncidentEvent:
		if s.visit.Incident == nil {
			return fmt.Errorf("%w at position %d", ErrIncident, e.offset)
		}
		s.visit.Incident(s.assembler.file)
		s.assembler.dropCurrent()
		return nil
	case rowlog.PreviousGTIDsEvent, rowlog.GTIDListEvent:
		return s.visitFile(e)
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent, rowlog.AnonymousEvent:
		if err := s.begin(e); err != nil {
			return err
		}
	case rowlog.QueryEvent:
		if text, _ := statementOf(e.body, s.assembler.checksum); createTemporaryTable.MatchString(trimLeadingComments(text)) {
			s.current.CreatesTemporaryTable = true
		}
	}

	if err := s.assembler.addEvent(e); err != nil || len(s.assembler.found) == 0 {
		return err
	}
	s.current.format, s.current.events = s.assembler.format, s.assembler.found[0].Events[0]
	s.assembler.found = s.assembler.found[:0]
	if s.current.Time.IsZero() {
		s.current.Time = time.Unix(int64(e.time), 0)
	}
	return s.visit.Transaction(s.current)
}

func (s *fileScanner) visitFile(e event) error {
	text, ok := parsePreviousGTIDs(e)
	previous, err := gtidset.Parse(text)
	if !ok || err != nil {
		return fmt.Errorf("the GTID set at position %d is damaged", e.offset)
	}
	return s.visit.File(previous)
}

// begin starts a transaction at its GTID event.
func (s *fileScanner) begin(e event) error {
	text := rowlog.ParseGTID(e.kind, e.server, e.body)
	gtid, err := gtidset.ParseGTID(text)
	if err != nil {
		return fmt.Errorf("the transaction at position %d has no GTID", e.offset)
	}

	s.current = Scanned{GTID: gtid, headLength: e.length}
	if e.kind == rowlog.GTIDEvent {
		s.current.Time = time.UnixMicro(rowlog.OriginalCommitTime(e.body))
	}
	clear(s.assembler.wanted)
	s.assembler.wanted[e.offset] = text
	return s.ctx.Err()
}
