package binlogfile

import (
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
)

var le = binary.LittleEndian

// writer collects consecutive events.
type writer struct {
	out      []byte
	offset   int64 // of out in the file
	serverID uint32
	time     time.Time
}

func (w *writer) event(kind byte, flags uint16, body []byte) {
	start := len(w.out)
	length := headerSize + len(body) + checksumSize

	w.out = le.AppendUint32(w.out, uint32(w.time.Unix()))
	w.out = append(w.out, kind)
	w.out = le.AppendUint32(w.out, w.serverID)
	w.out = le.AppendUint32(w.out, uint32(length))
	w.out = le.AppendUint32(w.out, uint32(w.offset)+uint32(start+length))
	w.out = le.AppendUint16(w.out, flags)
	w.out = append(w.out, body...)
	w.out = le.AppendUint32(w.out, crc32.ChecksumIEEE(w.out[start:]))
}

// Header returns the start of a log, marked as in use. previousGTIDs is
// gtid_executed on MySQL, without tags, and gtid_binlog_state on MariaDB.
func (f Format) Header(previousGTIDs string, at time.Time) []byte {
	w := writer{out: []byte(magic), serverID: f.ServerID, time: at}
	w.event(formatEvent, 0, f.description())
	w.out[InUseFlagOffset] = flagInUse // the checksum does not cover it

	if f.MariaDB {
		w.event(gtidListEvent, 0, gtidList(previousGTIDs))
	} else {
		w.event(previousGTIDsEvent, flagIgnorable, gtidSet(previousGTIDs))
	}
	return w.out
}

// Rotate returns the event that ends a log and names the next one.
func (f Format) Rotate(next string, offset int64, at time.Time) []byte {
	w := writer{offset: offset, serverID: f.ServerID, time: at}
	w.event(rotateEvent, 0, append(le.AppendUint64(nil, uint64(len(magic))), next...))
	return w.out
}

// Stop returns the event that ends a log at a shutdown.
func (f Format) Stop(offset int64, at time.Time) []byte {
	w := writer{offset: offset, serverID: f.ServerID, time: at}
	w.event(stopEvent, 0, nil)
	return w.out
}

// description returns the body of a format description event.
func (f Format) description() []byte {
	// The length of the fixed part of each type of event, from type 1 on.
	lengths := []byte{
		0, 13, 0, 8, 0, 0, 0, 0, 4, 0, 4, 0, 0, 0, 99, 0, 4, 26, 8, 0, 0,
		0, 0, 0, 0, 2, 0, 0, 0, 10, 10, 10, 42, 42, 0, 18, 52, 0, 10, 40, 0, 0,
	}
	if f.MariaDB {
		lengths = slices.Concat([]byte{
			56, 13, 0, 8, 0, 18, 0, 4, 4, 4, 4, 18, 0, 0, 228, 0, 4, 26, 8, 0, 0,
			0, 8, 8, 8, 2, 0, 0, 0, 10, 10, 10, 0, 0, 0, 0, 0, 0, 10, 10, 10,
		}, make([]byte, 119), []byte{4, 19, 4, 0, 13, 8, 8, 8, 10, 10, 10})
	}

	const formatVersion, crc32Algorithm = 4, 1
	version := make([]byte, versionSize)
	copy(version, f.Version)
	created := make([]byte, 4)
	return slices.Concat([]byte{formatVersion, 0}, version, created, []byte{headerSize}, lengths, []byte{crc32Algorithm})
}

func gtidList(state string) []byte {
	var list []byte
	var count uint32
	for element := range gtidset.Elements(state) {
		gtids, _ := gtidset.ParseMariaDB(element)
		for _, gtid := range gtids {
			list = le.AppendUint64(le.AppendUint32(le.AppendUint32(list, gtid.Domain), gtid.ServerID), gtid.Sequence)
			count++
		}
	}
	if count == 0 {
		list = []byte{0, 0} // as the server pads an empty list
	}
	return append(le.AppendUint32(nil, count), list...)
}

func gtidSet(set string) []byte {
	var sources []byte
	var count uint64
	for element := range gtidset.Elements(set) {
		uuid, _, _ := strings.Cut(element, ":")
		intervals := slices.Collect(gtidset.Intervals(element))

		sources = le.AppendUint64(append(sources, uuidBytes(uuid)...), uint64(len(intervals)))
		for _, interval := range intervals {
			sources = le.AppendUint64(le.AppendUint64(sources, interval.First), interval.Last+1)
		}
		count++
	}
	return append(le.AppendUint64(nil, count), sources...)
}

func uuidBytes(uuid string) []byte {
	id := make([]byte, 16)
	decoded, _ := hex.DecodeString(strings.ReplaceAll(uuid, "-", ""))
	copy(id, decoded)
	return id
}

// Encode returns the events of a transaction that begins at offset.
func (f Format) Encode(t Transaction, offset int64) []byte {
	w := writer{offset: offset, serverID: t.ServerID, time: t.Time}
	if f.MariaDB {
		w.event(mariaDBGTIDEvent, flagSuppressUse, mariaDBGTID(t))
		f.contents(&w, t)
		return w.out
	}

	// MySQL's GTID event states the length of the transaction, so it is written last.
	const gtidSize = headerSize + 57 + checksumSize
	rest := w
	rest.offset += gtidSize
	f.contents(&rest, t)
	w.event(gtidEvent, 0, mySQLGTID(t, offset, gtidSize+len(rest.out)))
	return append(w.out, rest.out...)
}

func mariaDBGTID(t Transaction) []byte {
	flags := byte(gtidTransactional | gtidAllowParallel)
	if t.Statement != "" {
		flags = gtidStandalone | gtidAllowParallel | gtidDDL
	}
	return append(le.AppendUint32(le.AppendUint64(nil, t.Sequence), t.Domain), flags, 0, 0, 0, 0, 0, 0)
}

func mySQLGTID(t Transaction, offset int64, length int) []byte {
	const logicalClock, threeByteInteger, serverVersion = 2, 253, 90704
	mayHaveStatements := byte(0)
	if len(t.Changes) == 0 {
		mayHaveStatements = 1
	}

	body := append([]byte{mayHaveStatements}, uuidBytes(t.UUID)...)
	body = append(le.AppendUint64(body, t.Sequence), logicalClock)
	// last_committed and sequence_number only have to grow within a file.
	body = le.AppendUint64(le.AppendUint64(body, uint64(offset-1)), uint64(offset))
	body = append(body, le.AppendUint64(nil, uint64(t.Time.UnixMicro()))[:7]...)
	body = append(body, threeByteInteger, byte(length), byte(length>>8), byte(length>>16))
	return le.AppendUint32(body, serverVersion)
}

// contents writes the events that follow a GTID event.
func (f Format) contents(w *writer, t Transaction) {
	if t.Statement != "" {
		w.query(t.Statement)
		return
	}

	if !f.MariaDB {
		w.query("BEGIN")
	}
	for _, change := range t.Changes {
		w.event(tableMapEvent, 0, tableMap(change))
		kind, body := f.rows(change)
		w.event(kind, 0, body)
	}
	if len(t.Changes) == 0 {
		w.query("COMMIT")
	} else {
		w.event(xidEvent, 0, le.AppendUint64(nil, t.Sequence))
	}
}

// queryPrefixSize is the size of a query event's fields before the statement,
// without session settings or a default schema.
const queryPrefixSize = 14

func (w *writer) query(text string) {
	w.event(queryEvent, flagSuppressUse, append(make([]byte, queryPrefixSize), text...))
}

// tablePrefix returns the id of a table and the flag 1, which in a row event
// marks the end of a statement.
func tablePrefix(change RowChange) []byte {
	id := crc32.ChecksumIEEE([]byte(change.Schema+"."+change.Table)) >> 16
	return append(le.AppendUint32(nil, id), 0, 0, 1, 0)
}

func tableMap(change RowChange) []byte {
	body := tablePrefix(change)
	for _, name := range []string{change.Schema, change.Table} {
		body = append(append(append(body, byte(len(name))), name...), 0)
	}
	const metadataSize, nullable = 0, 0b10
	return append(body, columnCount, typeBigint, typeBigint, metadataSize, nullable)
}

func (f Format) rows(change RowChange) (kind byte, body []byte) {
	kind, body = writeRowsV1, tablePrefix(change)
	if !f.MariaDB {
		kind, body = writeRowsV2, append(body, 2, 0) // the length of no extra data
	}

	body = append(body, columnCount, allColumns)
	switch {
	case change.After == nil:
		kind += deleteRows
	case change.Before != nil:
		kind += updateRows
		body = append(body, allColumns)
	}

	for _, row := range []*Row{change.Before, change.After} {
		if row != nil {
			body = le.AppendUint64(le.AppendUint64(append(body, noNulls), uint64(row.ID)), uint64(row.V))
		}
	}
	return kind, body
}
