package binlog

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"resilver/watchdog/mysql/rowlog"
)

// Effect is what a transaction does, as its own events tell.
type Effect struct {
	// Descriptions names the tables whose rows it changes, as "rows in schema.table", and
	// its other statements by their kind and what they are about; never values.
	Descriptions []string
	// Dataless says that it changes neither rows nor definitions, but for the tables
	// in Emptied. Whatever is not known to be so is not.
	Dataless bool
	// Emptied are the tables that statements take every row of. That is nothing where
	// no restart keeps their rows either.
	Emptied []Table
	// OnlyRemoves says that it makes nothing: all that it does is maintenance, or to take
	// something away.
	OnlyRemoves bool
	// Partial says that it may have changed more than the logs tell.
	Partial bool
}

// Table is a table's name.
type Table struct{ Schema, Table string }

// Describe reads the events of a transaction that was found in the logs of the
// server with this server_id. Each is looked at as bytes: a tool's text could not
// be told from a statement's.
func Describe(t Transaction, self uint32) (Effect, error) {
	src := fileCache{}
	defer src.close()
	d := effectCollector{dataless: true}
	format := func(e event) { d.checksum = checksumBytes(e.body) }
	err := src.forEachEvent(t.Format, format)
	for i := 0; i < len(t.Events) && err == nil; i++ {
		err = src.forEachEvent(t.Events[i], d.addEvent)
	}
	if err != nil {
		return Effect{}, fmt.Errorf("inspect transaction %s: %w", t.GTID, err)
	}
	if len(d.descriptions) == 0 {
		d.descriptions = []string{"an empty transaction"}
	}
	partial := d.dataless && d.inTransaction && d.server != self
	if partial {
		d.dataless = false
		d.describe("changes that binlog_ignore_db or binlog_do_db may have filtered out")
	}
	return Effect{Descriptions: d.descriptions, Dataless: d.dataless, Emptied: d.emptied, OnlyRemoves: !d.mayCreate, Partial: partial}, nil
}

// forEachEvent shows each event of a stretch, with its body where that is short enough.
func (s *fileCache) forEachEvent(p FileRange, show func(event)) error {
	if err := s.open(p.File); err != nil {
		return err
	}

	r := rowlog.NewEventReader(io.NewSectionReader(s.f, p.Offset, p.Length), p.Length)
	for r.Remaining() > 0 {
		at := p.Offset + p.Length - r.Remaining()
		header, err := r.Peek()
		if err != nil {
			return err
		}
		if !header.ValidLength() || header.Length > r.Remaining() {
			return fmt.Errorf("%s: no valid event at position %d", p.File, at)
		}

		withBody := needsBody(header.Type) || header.Type == rowlog.TableMapEvent || header.Type == rowlog.XAPrepareEvent
		e, err := readEvent(r, header, at, withBody)
		if err != nil {
			return err
		}
		show(e)
	}
	return nil
}

// effectCollector gathers what the events of one transaction do.
type effectCollector struct {
	checksum     int
	descriptions []string
	dataless     bool
	emptied      []Table
	mayCreate    bool // it may
	// A replica whose binary log is filtered changes the rows of a transaction that
	// it was sent, and logs BEGIN and COMMIT: of such a group, what is there is not
	// all that it does.
	server        uint32 // which wrote it first
	inTransaction bool
}

func (d *effectCollector) addEvent(e event) {
	switch e.kind {
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
		d.server = e.server
		d.inTransaction = e.kind == rowlog.MariaDBGTIDEvent && !isStandalone(e)
	case rowlog.XIDEvent:
	case rowlog.XAPrepareEvent:
		if !rowlog.OnePhase(e.body) {
			d.markDataChange()
			d.describe("XA PREPARE")
		}
	case rowlog.QueryEvent:
		d.addStatement(e)
	case rowlog.TableMapEvent:
		d.markDataChange()
		d.describe("rows in " + mappedTableName(e.body))
	case rowlog.PayloadEvent, rowlog.QueryCompressedEvent:
		d.markDataChange()
		d.describe(rowlog.Compressed(e.kind))
	default: // rows, and whatever a later server writes
		d.markDataChange()
	}
}

func (d *effectCollector) markDataChange() { d.dataless, d.mayCreate = false, true }

func (d *effectCollector) addStatement(e event) {
	g := transactionAssembler{checksum: d.checksum}
	text, known := g.statement(e)
	if known && (text == "BEGIN" || isCommitOrRollback(text) || strings.HasPrefix(text, "XA START ") || strings.HasPrefix(text, "XA END ")) {
		d.inTransaction = true
		return
	}
	schema := schemaOf(e.body)
	table, empties := emptiedTable(text, schema)
	switch {
	case !known:
		d.markDataChange()
	case empties:
		d.emptied = append(d.emptied, table)
		// A DELETE fires triggers, whose rows no log by statements shows.
		d.dataless = d.dataless && truncateStatement.MatchString(trimLeadingComments(text))
	case dropStatement.MatchString(trimLeadingComments(text)) && !isMaintenance(text):
		d.dataless = false
	case !isMaintenance(text):
		d.markDataChange()
	}
	d.describe(summarizeStatement(text, schema))
}

func (d *effectCollector) describe(what string) {
	if !slices.Contains(d.descriptions, what) {
		d.descriptions = append(d.descriptions, what)
	}
}

// mappedTableName is the table that a map event names: after its number and the flags,
// each name with its length before it and a zero after it.
func mappedTableName(body []byte) string {
	const at = 8
	schema, rest, ok1 := readLengthPrefixed(body, at)
	table, _, ok2 := readLengthPrefixed(body, rest)
	if !ok1 || !ok2 {
		return "a table"
	}
	return schema + "." + table
}

func readLengthPrefixed(body []byte, at int) (text string, next int, ok bool) {
	if at >= len(body) || at+1+int(body[at]) >= len(body) {
		return "", len(body), false
	}
	end := at + 1 + int(body[at])
	return string(body[at+1 : end]), end + 1, true
}
