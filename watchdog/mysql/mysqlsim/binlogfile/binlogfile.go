// Package binlogfile encodes and decodes the binary logs of the simulated
// mysqld, in the formats of MySQL and MariaDB. It does no I/O. Every table has
// two BIGINT columns, and rows are logged with full images.
//
// It shares no code with the product's readers of binary logs, so that a
// mistake in those is not repeated here.
package binlogfile

import "time"

// Row is a row of a simulated table. ID is the primary key.
type Row struct{ ID, V int64 }

// RowChange is an INSERT (no Before), a DELETE (no After) or an UPDATE of one row.
type RowChange struct {
	Schema, Table string
	Before, After *Row
}

// Transaction has a Statement or Changes. With neither it is empty.
type Transaction struct {
	UUID     string // MySQL only
	Domain   uint32 // MariaDB only
	ServerID uint32 // of the server that first committed it
	Sequence uint64
	// Time is when it was first committed. MySQL logs microseconds, and MariaDB seconds.
	Time      time.Time
	Statement string // DDL or an account statement
	Changes   []RowChange

	// Start and End are its offsets in a file. Decode sets them, and Encode ignores them.
	Start, End int64
}

// Format describes the server that writes a log.
type Format struct {
	MariaDB  bool
	ServerID uint32
	Version  string
}

// InUseFlagOffset is the offset of the byte to set to 0 when a log is closed.
const InUseFlagOffset = 21

const (
	magic        = "\xfebin"
	headerSize   = 19
	checksumSize = 4
	versionSize  = 50
)

// Types of event.
const (
	queryEvent         = 2
	stopEvent          = 3
	rotateEvent        = 4
	formatEvent        = 15
	xidEvent           = 16
	tableMapEvent      = 19
	writeRowsV1        = 23 // followed by update and delete
	writeRowsV2        = 30 // likewise
	gtidEvent          = 33
	previousGTIDsEvent = 35
	mariaDBGTIDEvent   = 162
	gtidListEvent      = 163
)

// The type of a row event, relative to that of a write event.
const (
	writeRows = iota
	updateRows
	deleteRows
)

// Flags in the header of an event.
const (
	flagInUse       = 0x01
	flagSuppressUse = 0x08
	flagIgnorable   = 0x80
)

// Flags of a MariaDB GTID event.
const (
	gtidStandalone    = 0x01
	gtidTransactional = 0x04
	gtidAllowParallel = 0x08
	gtidDDL           = 0x20
)

const (
	typeBigint  = 8
	columnCount = 2
	allColumns  = 1<<columnCount - 1
	noNulls     = 0xff &^ allColumns
)
