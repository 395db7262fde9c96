package binlog

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// ContentVisitor receives what [ReadContents] finds. An error ends the reading.
type ContentVisitor struct {
	// Begin is called at the start of each transaction. Rows is called only if it returns true.
	Begin func(gtidset.GTID) (wantsRows bool)
	// Rows must not keep its argument.
	Rows      func(rowlog.Rows) error
	Statement func(Statement) error
}

// Statement is a part of a transaction that is not logged as rows, and that is no BEGIN, COMMIT or SAVEPOINT.
type Statement struct {
	Description string // without values
	DDL         bool
	// Redefines are the tables that it alters, empties, renames, replaces or drops. An empty name stands for all of a schema.
	Redefines []Table
	// DropsConstraint means that it may remove a foreign key.
	DropsConstraint bool
}

// ReadContents reads a log that [Selection.Write] has written, and passes on its rows and statements, even compressed
// ones. It holds one event in memory.
func ReadContents(log io.Reader, visit ContentVisitor) error {
	events := bufio.NewReaderSize(log, 64<<10)
	if err := rowlog.ReadMagic(events); err != nil {
		return err
	}

	r := &contentReader{visit: visit}
	defer r.payloads.close()
	return forEachStreamed(events, r.addEvent)
}

type contentReader struct {
	visit     ContentVisitor
	checksum  int // bytes at the end of each event
	wantsRows bool
	body      bytes.Buffer
	rows      rowlog.Decoder
	payloads  payloadReader
}

func (r *contentReader) addEvent(header rowlog.Header, body *io.LimitedReader) error {
	hasRows := rowlog.RowOperation(header.Type) != "" || header.Type == rowlog.TableMapEvent
	length := min(body.N, maxBodyBytes)
	switch {
	case header.Type == rowlog.PayloadEvent:
		return r.payloads.forEach(body, &r.checksum, r.addEvent)
	case hasRows && !r.wantsRows:
		return nil
	case hasRows:
		length = body.N
	}

	r.body.Reset()
	r.body.Grow(int(length) + bytes.MinRead)
	if _, err := io.CopyN(&r.body, body, length); err != nil {
		return errors.Join(io.ErrUnexpectedEOF, err)
	}
	e := event{kind: header.Type, server: header.ServerID, body: r.body.Bytes()}
	content := e.body[:max(0, len(e.body)-r.checksum)]

	switch e.kind {
	case rowlog.FormatEvent:
		r.checksum = checksumBytes(e.body)
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
		gtid, err := gtidset.ParseGTID(rowlog.ParseGTID(e.kind, e.server, e.body))
		r.rows.Reset()
		r.wantsRows = err == nil && r.visit.Begin(gtid)
		return err
	case rowlog.TableMapEvent:
		return r.rows.AddTableMap(content)
	case rowlog.QueryEvent, rowlog.QueryCompressedEvent:
		return r.addQuery(e)
	case rowlog.ExecuteLoadEvent:
		return r.visit.Statement(Statement{Description: "LOAD DATA"})
	case rowlog.XAPrepareEvent:
		if !rowlog.IsOnePhaseCommit(e.body) {
			return r.visit.Statement(Statement{Description: "XA PREPARE"})
		}
	}
	if !hasRows {
		return nil
	}

	rows, err := r.rows.Rows(e.kind, content)
	if err != nil {
		return err
	}
	return r.visit.Rows(rows)
}

func (r *contentReader) addQuery(e event) error {
	text, _ := statementOf(e.body, r.checksum)
	if e.kind == rowlog.QueryCompressedEvent {
		text = uncompressStatement(text)
	}
	isControl := text == "BEGIN" || text == "COMMIT" ||
		strings.HasPrefix(text, "SAVEPOINT ") || strings.HasPrefix(text, "XA START ") || strings.HasPrefix(text, "XA END ")
	if isControl {
		return nil
	}

	schema := schemaOf(e.body)
	descriptions := describeDDL(text, schema)
	if descriptions == nil {
		return r.visit.Statement(Statement{Description: summarizeStatement(text, schema)})
	}
	statement := Statement{Description: strings.Join(descriptions, ", "), DDL: true}
	statement.Redefines, statement.DropsConstraint = redefinedTables(text, schema)
	return r.visit.Statement(statement)
}
