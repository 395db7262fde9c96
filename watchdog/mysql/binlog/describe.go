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
	d := effectCollector{harmless: true}
	format := func(e event) { d.checksum = checksumBytes(e.body) }
	err := src.events(t.Format, format)
	for i := 0; i < len(t.Events) && err == nil; i++ {
		err = src.events(t.Events[i], d.event)
	}
	if err != nil {
		return Effect{}, fmt.Errorf("inspect transaction %s: %w", t.GTID, err)
	}
	if len(d.what) == 0 {
		d.what = []string{"an empty transaction"}
	}
	partial := d.harmless && d.grouped && d.server != self
	if partial {
		d.harmless = false
		d.add("changes that binlog_ignore_db or binlog_do_db may have filtered out")
	}
	return Effect{Descriptions: d.what, Dataless: d.harmless, Emptied: d.emptied, OnlyRemoves: !d.makes, Partial: partial}, nil
}

// events shows each event of a stretch, with its body where that is short enough.
func (s *fileCache) events(p FileRange, show func(event)) error {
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

		withBody := bounds(header.Type) || header.Type == rowlog.TableMapEvent || header.Type == rowlog.XAPrepareEvent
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
	checksum int
	what     []string
	harmless bool
	emptied  []Table
	makes    bool // it may
	// A replica whose binary log is filtered changes the rows of a transaction that
	// it was sent, and logs BEGIN and COMMIT: of such a group, what is there is not
	// all that it does.
	server  uint32 // which wrote it first
	grouped bool
}

func (d *effectCollector) event(e event) {
	switch e.kind {
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
		d.server = e.server
		d.grouped = e.kind == rowlog.MariaDBGTIDEvent && !isStandalone(e)
	case rowlog.XIDEvent:
	case rowlog.XAPrepareEvent:
		if !rowlog.OnePhase(e.body) {
			d.harmful()
			d.add("XA PREPARE")
		}
	case rowlog.QueryEvent:
		d.statement(e)
	case rowlog.TableMapEvent:
		d.harmful()
		d.add("rows in " + tableOf(e.body))
	case rowlog.PayloadEvent, rowlog.QueryCompressedEvent:
		d.harmful()
		d.add(rowlog.Compressed(e.kind))
	default: // rows, and whatever a later server writes
		d.harmful()
	}
}

func (d *effectCollector) harmful() { d.harmless, d.makes = false, true }

func (d *effectCollector) statement(e event) {
	g := transactionAssembler{checksum: d.checksum}
	text, known := g.statement(e)
	if known && (text == "BEGIN" || commits(text) || strings.HasPrefix(text, "XA START ") || strings.HasPrefix(text, "XA END ")) {
		d.grouped = true
		return
	}
	schema := schemaOf(e.body)
	table, empties := emptied(text, schema)
	switch {
	case !known:
		d.harmful()
	case empties:
		d.emptied = append(d.emptied, table)
		// A DELETE fires triggers, whose rows no log by statements shows.
		d.harmless = d.harmless && truncating.MatchString(uncommented(text))
	case dropping.MatchString(uncommented(text)) && !harmless(text):
		d.harmless = false
	case !harmless(text):
		d.harmful()
	}
	d.add(kindOf(text, schema))
}

func (d *effectCollector) add(what string) {
	if !slices.Contains(d.what, what) {
		d.what = append(d.what, what)
	}
}

// tableOf is the table that a map event names: after its number and the flags,
// each name with its length before it and a zero after it.
func tableOf(body []byte) string {
	const at = 8
	schema, rest, ok1 := name(body, at)
	table, _, ok2 := name(body, rest)
	if !ok1 || !ok2 {
		return "a table"
	}
	return schema + "." + table
}

func name(body []byte, at int) (text string, next int, ok bool) {
	if at >= len(body) || at+1+int(body[at]) >= len(body) {
		return "", len(body), false
	}
	end := at + 1 + int(body[at])
	return string(body[at+1 : end]), end + 1, true
}
