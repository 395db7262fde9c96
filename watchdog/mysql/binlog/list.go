package binlog

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/klauspost/compress/zstd"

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
	defer func() {
		if l.decoder != nil {
			l.decoder.Close()
		}
	}()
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
	listed  []Listed
	current Listed
	tables  map[string]string // the names, by table ID
	head    bytes.Buffer
	decoder *zstd.Decoder
}

const tableIDSize = 6

func (l *lister) addEvent(header rowlog.Header, body *io.LimitedReader) error {
	operation, limit := rowlog.RowOperation(header.Type), int64(maxBodyBytes)
	if header.Type == rowlog.PayloadEvent {
		l.addPayload(body)
		return nil
	} else if operation != "" {
		limit = tableIDSize
	}
	l.head.Reset()
	if _, err := l.head.ReadFrom(io.LimitReader(body, limit)); err != nil {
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
	case rowlog.QueryEvent, rowlog.QueryCompressedEvent:
		l.addQuery(e)
	case rowlog.ExecuteLoadEvent:
		l.addDescription("LOAD DATA")
	case rowlog.XAPrepareEvent:
		l.effectCollector.addEvent(e)
	}
	if operation != "" {
		l.addDescription(operation + " " + l.tables[string(tableID)])
	}
	return nil
}

// finish ends the current transaction, if there is one.
func (l *lister) finish() {
	if !l.current.GTID.IsZero() {
		if l.current.Descriptions = l.descriptions; len(l.descriptions) == 0 {
			l.current.Descriptions = []string{"an empty transaction"}
		}
		l.listed = append(l.listed, l.current)
	}
	l.current, l.effectCollector = Listed{}, effectCollector{checksum: l.checksum}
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

// addPayload adds the events in MySQL's compressed transaction. They have no checksums.
func (l *lister) addPayload(body *io.LimitedReader) {
	checksum := l.checksum
	l.checksum = 0
	events, err := l.openPayload(io.LimitReader(body, body.N-int64(checksum)))
	if err == nil {
		err = forEachStreamed(events, func(header rowlog.Header, body *io.LimitedReader) error {
			if header.Type == rowlog.PayloadEvent {
				return errors.ErrUnsupported
			}
			return l.addEvent(header, body)
		})
	}
	if err != nil {
		l.addDescription(rowlog.DescribeCompressed(rowlog.PayloadEvent))
	}
	l.checksum = checksum
}

// openPayload returns the events in the body of a payload event. It begins with fields of a type, a length and a value.
func (l *lister) openPayload(body io.Reader) (events io.Reader, err error) {
	const endOfFields, compressionField, zstdCompression = 0, 2, 0
	var field [256]byte
	read := func(n byte) byte {
		if err == nil {
			_, err = io.ReadFull(body, field[:n])
		}
		return field[0]
	}

	compressed := false
	for kind := read(1); err == nil && kind != endOfFields; kind = read(1) {
		if value := read(read(1)); kind == compressionField {
			compressed = value == zstdCompression
		}
	}
	if err != nil || !compressed {
		return body, err
	}
	if l.decoder == nil {
		if l.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)); err != nil {
			return nil, err
		}
	}
	return l.decoder, l.decoder.Reset(body)
}
