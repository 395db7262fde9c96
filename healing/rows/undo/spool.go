package undo

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// spool keeps changes in a file that has no name, so that no row outlasts the process. A record consists of its size, its
// links, the table's number, the two rows, and its size again, so the file can be read in both directions.
type spool struct {
	file   *os.File
	writer *bufio.Writer
	size   int64
	count  int64
}

const (
	sizeBytes  = 4
	linksBytes = 3 + 3*8
	// spoolBuffer is the size of one read or write.
	spoolBuffer = 1 << 20
)

func createUnnamed(dir string) (*os.File, error) {
	file, err := os.CreateTemp(dir, "resilver-undo-")
	if err != nil {
		return nil, fmt.Errorf("%w; name another directory in TMPDIR", err)
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

func newSpool(dir string) (*spool, error) {
	file, err := createUnnamed(dir)
	if err != nil {
		return nil, err
	}
	return &spool{file: file, writer: bufio.NewWriterSize(file, spoolBuffer)}, nil
}

// add appends a change, without links.
func (s *spool) add(c *change) error {
	record := append(s.writer.AvailableBuffer(), make([]byte, sizeBytes+linksBytes)...)
	record = binary.AppendUvarint(record, uint64(c.table.number))
	record = appendRow(appendRow(record, c.before), c.after)

	size := uint32(len(record) + sizeBytes) //nolint:gosec // the rows were in one event
	binary.LittleEndian.PutUint32(record, size)
	_, err := s.writer.Write(binary.LittleEndian.AppendUint32(record, size))
	s.size += int64(size)
	s.count++
	return withSpaceHint(err)
}

func withSpaceHint(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; the rows need a temporary file of about the transactions' size, so name a directory with that space in TMPDIR", err)
}

func appendRow(record []byte, r row) []byte {
	record = binary.AppendUvarint(record, uint64(len(r)))
	for _, c := range r {
		record = binary.AppendUvarint(record, uint64(len(c.value))<<2|uint64(c.state))
		record = append(record, c.value...)
	}
	return record
}

// decodeRecord returns the change in a record. Its values refer to record.
func decodeRecord(record []byte, tables []*table) *change {
	rest := record[sizeBytes+linksBytes:]
	number := func() uint64 {
		n, size := binary.Uvarint(rest)
		rest = rest[size:]
		return n
	}
	nextRow := func() (r row) {
		for range number() {
			header := number()
			r = append(r, cell{cellState(header & 3), rest[:header>>2]})
			rest = rest[header>>2:]
		}
		return r
	}

	c := &change{links: decodeLinks(record[sizeBytes:]), table: tables[number()]}
	c.before = nextRow()
	c.after = nextRow()
	return c
}

// forward calls visit with each change and the offset of its record, oldest first.
func (s *spool) forward(tables []*table, visit func(c *change, offset int64) error) error {
	if err := s.writer.Flush(); err != nil {
		return withSpaceHint(err)
	}

	r := bufio.NewReaderSize(io.NewSectionReader(s.file, 0, s.size), spoolBuffer)
	for offset := int64(0); offset < s.size; {
		size, err := r.Peek(sizeBytes)
		if err != nil {
			return err
		}
		record := make([]byte, binary.LittleEndian.Uint32(size))
		if _, err := io.ReadFull(r, record); err != nil {
			return err
		}
		if err := visit(decodeRecord(record, tables), offset); err != nil {
			return err
		}
		offset += int64(len(record))
	}
	return nil
}

// backward calls visit with each change and its offset, newest first. It must follow forward.
func (s *spool) backward(tables []*table, visit func(c *change, offset int64) error) error {
	var block []byte // the bytes before end
	end := s.size
	extend := func(size int) error {
		if len(block) >= size {
			return nil
		}
		block = make([]byte, min(end, int64(max(size, spoolBuffer))))
		_, err := s.file.ReadAt(block, end-int64(len(block)))
		return err
	}

	for end > 0 {
		if err := extend(sizeBytes); err != nil {
			return err
		}
		size := int(binary.LittleEndian.Uint32(block[len(block)-sizeBytes:]))
		if err := extend(size); err != nil {
			return err
		}

		record := block[len(block)-size:]
		block, end = block[:len(block)-size], end-int64(size)
		if err := visit(decodeRecord(record, tables), end); err != nil {
			return err
		}
	}
	return nil
}

// at returns the change at an offset.
func (s *spool) at(tables []*table, offset int64) (*change, error) {
	var size [sizeBytes]byte
	if _, err := s.file.ReadAt(size[:], offset); err != nil {
		return nil, err
	}
	record := make([]byte, binary.LittleEndian.Uint32(size[:]))
	if _, err := s.file.ReadAt(record, offset); err != nil {
		return nil, err
	}
	return decodeRecord(record, tables), nil
}

func (s *spool) setLinks(offset int64, l links) error {
	raw := []byte{0, 0, l.keyChanges}
	if l.isLinked {
		raw[0] = 1
	}
	if l.overwritten {
		raw[1] = 1
	}
	for _, n := range []int64{l.first, l.last, l.anchor} {
		raw = binary.LittleEndian.AppendUint64(raw, uint64(n))
	}
	_, err := s.file.WriteAt(raw, offset+sizeBytes)
	return err
}

func decodeLinks(raw []byte) links {
	offset := func(n int) int64 { return int64(binary.LittleEndian.Uint64(raw[3+8*n:])) }
	return links{isLinked: raw[0] != 0, overwritten: raw[1] != 0, keyChanges: raw[2], first: offset(0), last: offset(1), anchor: offset(2)}
}
