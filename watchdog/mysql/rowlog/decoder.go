package rowlog

import (
	"bytes"
	"compress/flate"
	"compress/zlib"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

// Rows is the content of one row event.
type Rows struct {
	Changes []Change
	// MayHideCascades means that foreign keys may have changed further rows, which are in no event.
	MayHideCascades bool
}

// Decoder decodes the row events of a stream, including MariaDB's compressed ones. The zero value is ready for use.
type Decoder struct {
	tables map[uint64]*Table
}

// Reset forgets the table maps, as at the start of a transaction.
func (d *Decoder) Reset() { clear(d.tables) }

// AddTableMap takes the body of a table map event, without its checksum.
func (d *Decoder) AddTableMap(body []byte) error {
	id, table, err := parseTableMap(event{kind: TableMapEvent, body: body})
	if d.tables == nil {
		d.tables = map[uint64]*Table{}
	}
	d.tables[id] = table
	return err
}

// Rows decodes the body of a row event, without its checksum. The result refers to body.
func (d *Decoder) Rows(kind byte, body []byte) (Rows, error) {
	if kind > QueryCompressedEvent {
		var err error
		if kind, body, err = uncompressRows(kind, body); err != nil {
			return Rows{}, err
		}
	}

	changes, err := parseRowsEvent(event{kind: kind, body: body}, d.tables)
	if err != nil {
		return Rows{}, err
	}
	flags := body[6] // after the table id
	isLogged := kind >= writeRowsV2 && flags&cascadesLogged != 0
	return Rows{Changes: changes, MayHideCascades: !isLogged && flags&noForeignKeys == 0}, nil
}

// uncompressRows converts one of MariaDB's compressed row events to the plain type. Only the rows are compressed.
func uncompressRows(kind byte, body []byte) (plainKind byte, plainBody []byte, err error) {
	plainKinds := []byte{writeRowsV1, updateRowsV1, deleteRowsV1, writeRowsV2, updateRowsV2, deleteRowsV2}
	plainKind = plainKinds[kind-QueryCompressedEvent-1]

	c := &cursor{rest: body}
	c.take(8) // the table id and the flags
	if plainKind >= writeRowsV2 {
		c.take(int(binary.LittleEndian.Uint16(c.take(2))) - 2)
	}
	bitmapSize := (c.lengthEncodedInt() + 7) / 8
	c.take(bitmapSize)
	if RowOperation(kind) == "UPDATE" {
		c.take(bitmapSize)
	}
	if c.overrun {
		return 0, nil, errTruncatedEvent
	}

	rows, err := inflate(c.rest)
	return plainKind, slices.Concat(body[:len(body)-len(c.rest)], rows), err
}

// inflate decodes MariaDB's format for compressed events and columns: a header byte, the plain length, and the data.
func inflate(compressed []byte) ([]byte, error) {
	const methodZlib, withoutWrapper, lengthSizeMask = 8, 8, 7

	c := &cursor{rest: compressed}
	header := c.byte()
	length := bigEndian(c.take(int(header & lengthSizeMask)))
	if c.overrun || header>>4 != methodZlib || length > MaxEventSize {
		return nil, errors.New("compressed data has an unknown header")
	}

	var r io.Reader
	var err error
	if header&withoutWrapper != 0 {
		r = flate.NewReader(bytes.NewReader(c.rest))
	} else if r, err = zlib.NewReader(bytes.NewReader(c.rest)); err != nil {
		return nil, err
	}

	plain, err := io.ReadAll(io.LimitReader(r, int64(length)+1))
	if err == nil && uint64(len(plain)) != length {
		err = fmt.Errorf("compressed data has %d bytes instead of %d", len(plain), length)
	}
	return plain, err
}
