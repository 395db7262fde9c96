package model

import (
	"errors"
	"fmt"
	"strings"
)

// ErrChunkTimeout means that a chunk was not read in time. The caller should request a smaller one.
var ErrChunkTimeout = errors.New("timed out reading a chunk")

// ErrChunkTooLarge means that a chunk's rows do not fit in one response. The caller should request fewer.
var ErrChunkTooLarge = errors.New("the rows are too large for one response")

// ErrPrimaryKeyChanged means that a key range is no longer valid, because the table was altered.
var ErrPrimaryKeyChanged = errors.New("the table's primary key has changed")

// ErrRowsNotRepairable means that a table's rows cannot be transferred or written individually.
var ErrRowsNotRepairable = errors.New("rows cannot be repaired")

// ErrNotPrimary means that a request for the primary reached a read-only node.
var ErrNotPrimary = errors.New("the queried node is not the primary")

// Key is a primary key value, or a prefix of its columns, as encoded by the checksum functions of watchdog/mysql:
// numbers and times as text, strings as 0x followed by their bytes in hexadecimal.
type Key []string

// TableRange is a range of rows to read chunk by chunk, in primary key order.
type TableRange struct {
	TableName
	After       Key  `json:"after"`  // exclusive; nil to start at the first row
	SingleChunk bool `json:"single"` // read the whole range as one chunk
	Upto        Key  `json:"upto"`   // inclusive; nil to end at the last row
	Random      bool `json:"random"` // read one chunk from a random start
}

// Chunk is a range of rows with its checksum.
type Chunk struct {
	TableName
	After Key `json:"after"` // exclusive; nil if it starts at the first row
	Upto  Key `json:"upto"`  // inclusive; nil if it ends at the last row
	// Rows is the row count, -1 if the table does not exist, or [TooManyRows].
	Rows int64 `json:"rows"`
	// Sum is the sum of the row hashes, computed with the function that Hash names.
	Sum  string `json:"sum"`
	Hash string `json:"hash,omitempty"`
	// ColumnSignature identifies the hashed columns and the key.
	ColumnSignature string `json:"shape"`
	// Keyless means that the table has no usable primary key, so the chunk is the whole table. It is not sent to peers.
	Keyless bool `json:"-"`
	// Data holds the rows, if they were requested.
	Data []Row `json:"data,omitempty"`
}

// HashCRC names the hash function of all checksums. Requests and chunks must carry the name, because release 0.6 reads
// it and uses another function without it.
const HashCRC = "crc32 2"

// TooManyRows is the [Chunk.Rows] of a range that has so many more rows than on the primary that reading timed out.
const TooManyRows = -2

// Size returns the approximate transfer size of the chunk's rows in bytes.
func (c *Chunk) Size() (n int) {
	for _, row := range c.Data {
		for _, value := range row {
			if value != nil {
				n += len(*value)
			}
		}
	}
	return n
}

// Equal reports whether two checksums of the same range of rows show the same contents.
func (c Chunk) Equal(other Chunk) bool {
	return c.Rows == other.Rows && c.Sum == other.Sum && c.Hash == other.Hash && c.ColumnSignature == other.ColumnSignature
}

// Row holds the values of a row's writable columns in table order, encoded as in [Key]. nil is NULL.
type Row []*string

// String returns an encoding that differs for any two different rows.
func (r Row) String() string {
	var b strings.Builder
	for _, value := range r {
		if value == nil {
			b.WriteString("-;")
		} else {
			fmt.Fprintf(&b, "%d:%s;", len(*value), *value)
		}
	}

	return b.String()
}

// ChecksumRequest asks a node for chunk checksums as of one GTID position. Only a lease holder sets Token.
type ChecksumRequest struct {
	ClusterID  string       `json:"cluster_id"`
	Token      uint64       `json:"token"`
	ListTables bool         `json:"tables"` // only list the tables
	Ranges     []TableRange `json:"walks"`  // read in order until time runs out
	MaxRows    int          `json:"rows"`   // per chunk; 0 lets the node choose
	WithRows   bool         `json:"data"`   // include the rows
	Hash       string       `json:"hash,omitempty"`
	// MaxAgeSeconds allows reusing checksums up to this age that were computed for another node.
	MaxAgeSeconds float64 `json:"age,omitempty"`
	// RequirePrimary makes a read-only node refuse. The caller may not know yet that the primary has changed.
	RequirePrimary bool `json:"primary,omitempty"`
	// AllowLaterPosition allows a position later than the chunks' snapshot. Determining the exact position costs
	// the server more than reading the chunks.
	AllowLaterPosition bool `json:"later,omitempty"`
	// MaxSeconds is how long the node keeps starting new chunks; 0 lets the node choose.
	MaxSeconds float64 `json:"span,omitempty"`
	// Urgent keeps the request from queuing behind routine scans. Requests with a Token are always urgent.
	Urgent bool `json:"urgent,omitempty"`
}

// Checksums is the response to a [ChecksumRequest].
type Checksums struct {
	Position string  `json:"position"` // the executed GTID set of the chunks' snapshot
	Chunks   []Chunk `json:"chunks"`
	// Seconds and Bytes are the duration and approximate volume of the read.
	Seconds float64 `json:"seconds,omitempty"`
	Bytes   int64   `json:"bytes,omitempty"`
	// RangesDone is the number of leading ranges that were read completely.
	RangesDone int `json:"ended"`
	// Tables lists the tables that can be compared, and Skipped the others.
	Tables  []TableSize    `json:"tables"`
	Skipped []SkippedTable `json:"left_out"`
}

// ChecksumSummary records in the history how much of a clone was compared with the primary.
type ChecksumSummary struct {
	Mode         string         `json:"mode" api:"public"` // sample | full
	Primary      string         `json:"with" api:"public"` // node name
	Tables       int            `json:"tables"`
	Chunks       int            `json:"chunks"`
	Rows         int64          `json:"rows"`
	Position     string         `json:"position" api:"public"` // GTID position of the last comparison
	Skipped      []SkippedTable `json:"left_out"`              // the first ten
	SkippedCount int            `json:"omitted"`               // the total
}

// Skip counts a table that is left out of the checksum comparison. Only the first ten are listed by name.
func (c *ChecksumSummary) Skip(table SkippedTable) {
	c.SkippedCount++
	if len(c.Skipped) < 10 {
		c.Skipped = append(c.Skipped, table)
	}
}

func (c *ChecksumSummary) String() string {
	return fmt.Sprintf("%d rows in %d chunks of %d tables match %s (%s); %d tables skipped",
		c.Rows, c.Chunks, c.Tables, c.Primary, c.Mode, c.SkippedCount)
}
