package binlog

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// Listed is what [List] says about a transaction.
type Listed struct {
	GTID  gtidset.GTID
	Bytes int64 // in the log
	// Descriptions has texts such as "DELETE shop.orders" for changed rows, and "DROP TABLE shop.orders" for statements.
	// It never contains values.
	Descriptions []string
	// Rows is the number of row changes. It is nil if none are logged, as for a statement, or if they cannot be decoded.
	Rows *int64
	// DDL means that the transaction changes definitions or privileges.
	DDL bool
}

// List reads a log that [Selection.Write] has written, and describes each transaction, even a compressed one.
func List(log io.Reader) ([]Listed, error) {
	events := bufio.NewReaderSize(log, 64<<10)
	if err := rowlog.ReadMagic(events); err != nil {
		return nil, err
	}

	l := &lister{tables: map[string]string{}}
	defer l.payloads.close()
	err := forEachStreamed(events, func(header rowlog.Header, body *io.LimitedReader) error {
		err := l.addEvent(header, body)
		if header.Type != rowlog.FormatEvent {
			l.current.Bytes += header.Length
		}
		return err
	})
	l.finish()
	return l.listed, err
}

// forEachStreamed calls visit for each event, and skips what visit has not read of its body.
func forEachStreamed(events io.Reader, visit func(header rowlog.Header, body *io.LimitedReader) error) error {
	for raw := make([]byte, rowlog.HeaderSize); ; {
		if _, err := io.ReadFull(events, raw); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		header := rowlog.ParseHeader(raw)
		if !header.ValidLength() {
			return fmt.Errorf("an event claims a length of %d bytes", header.Length)
		}

		body := &io.LimitedReader{R: events, N: header.Length - rowlog.HeaderSize}
		if err := visit(header, body); err != nil {
			return err
		}
		if _, err := io.Copy(io.Discard, body); err != nil {
			return err
		}
		if body.N > 0 {
			return io.ErrUnexpectedEOF
		}
	}
}

// lister turns events into descriptions of transactions. Its effectCollector handles statements other than DDL.
type lister struct {
	effectCollector
	listed    []Listed
	current   Listed
	tables    map[string]string // the names, by table ID
	head      bytes.Buffer
	payloads  payloadReader
	rows      rowlog.Decoder
	uncounted bool // the transaction has rows that cannot be decoded
}

const tableIDSize = 6

func (l *lister) addEvent(header rowlog.Header, body *io.LimitedReader) error {
	if header.Type == rowlog.PayloadEvent {
		if err := l.payloads.forEach(body, &l.checksum, l.addEvent); err != nil {
			l.addDescription(rowlog.DescribeCompressed(rowlog.PayloadEvent))
			l.uncounted = true
		}
		return nil
	}
	l.head.Reset()
	if _, err := l.head.ReadFrom(io.LimitReader(body, maxBodyBytes)); err != nil {
		return err
	}
	e := event{kind: header.Type, server: header.ServerID, body: l.head.Bytes()}
	tableID := e.body[:min(len(e.body), tableIDSize)]

	switch e.kind {
	case rowlog.FormatEvent:
		l.checksum = checksumBytes(e.body)
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
		l.finish()
		var err error
		l.current.GTID, err = gtidset.ParseGTID(rowlog.ParseGTID(e.kind, e.server, e.body))
		return err
	case rowlog.TableMapEvent:
		l.tables[string(tableID)] = mappedTableName(e.body)
		l.uncounted = l.rows.AddTableMap(e.body[:max(0, len(e.body)-l.checksum)]) != nil || l.uncounted
	case rowlog.QueryEvent, rowlog.QueryCompressedEvent:
		l.addQuery(e)
	case rowlog.ExecuteLoadEvent:
		l.addDescription("LOAD DATA")
	case rowlog.XAPrepareEvent:
		l.effectCollector.addEvent(e)
	}
	if operation := rowlog.RowOperation(e.kind); operation != "" {
		l.addDescription(operation + " " + l.tables[string(tableID)])
		l.countRows(e, body.N == 0)
	}
	return nil
}

// finish ends the current transaction, if there is one.
func (l *lister) finish() {
	if !l.current.GTID.IsZero() {
		if l.current.Descriptions = l.descriptions; len(l.descriptions) == 0 {
			l.current.Descriptions = []string{"an empty transaction"}
		}
		if l.uncounted {
			l.current.Rows = nil
		}
		l.listed = append(l.listed, l.current)
	}
	l.current, l.effectCollector = Listed{}, effectCollector{checksum: l.checksum}
	l.uncounted = false
	l.rows.Reset()
	clear(l.tables)
}

func (l *lister) addQuery(e event) {
	text, readable := statementOf(e.body, l.checksum)
	if readable && e.kind == rowlog.QueryCompressedEvent {
		start := len(e.body) - l.checksum - len(text)
		text = uncompressStatement(text)
		e.body = append(append(e.body[:start], text...), make([]byte, l.checksum)...)
	}

	if descriptions := describeDDL(text, schemaOf(e.body)); descriptions != nil {
		l.current.DDL = true
		for _, description := range descriptions {
			l.addDescription(description)
		}
	} else if !strings.HasPrefix(text, "SAVEPOINT ") {
		l.addStatement(e)
	}
}

// countRows adds the rows of a row event to the transaction's count. isWhole says that e has the event's whole body. A
// server starts a new event after 8 KiB by default, so a larger one has one row.
func (l *lister) countRows(e event, isWhole bool) {
	if l.current.Rows == nil {
		l.current.Rows = new(int64)
	}
	if !isWhole {
		*l.current.Rows++
		return
	}

	rows, err := l.rows.Rows(e.kind, e.body[:max(0, len(e.body)-l.checksum)])
	l.uncounted = l.uncounted || err != nil
	*l.current.Rows += int64(len(rows.Changes))
}
