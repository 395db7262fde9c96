package binlog

import (
	"errors"
	"io"

	"github.com/klauspost/compress/zstd"

	"resilver/watchdog/mysql/rowlog"
)

// payloadReader unpacks MySQL's compressed transactions. The zero value is ready for use, and must be closed.
type payloadReader struct {
	decoder *zstd.Decoder
}

// forEach calls visit for each event in the body of a payload event. Those events have no checksums, so *checksum, the
// size of one in the log, is 0 meanwhile.
func (p *payloadReader) forEach(body *io.LimitedReader, checksum *int, visit func(rowlog.Header, *io.LimitedReader) error) error {
	outer := *checksum
	*checksum = 0
	defer func() { *checksum = outer }()

	events, err := p.open(io.LimitReader(body, body.N-int64(outer)))
	if err != nil {
		return err
	}
	return forEachStreamed(events, func(header rowlog.Header, body *io.LimitedReader) error {
		if header.Type == rowlog.PayloadEvent {
			return errors.ErrUnsupported
		}
		return visit(header, body)
	})
}

func (p *payloadReader) close() {
	if p.decoder != nil {
		p.decoder.Close()
	}
}

// open returns the events in the body of a payload event. It begins with fields of a type, a length and a value.
func (p *payloadReader) open(body io.Reader) (events io.Reader, err error) {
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
	if p.decoder == nil {
		if p.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)); err != nil {
			return nil, err
		}
	}
	return p.decoder, p.decoder.Reset(body)
}
