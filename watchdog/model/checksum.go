package model

import (
	"errors"
	"fmt"
	"strings"
)

// ErrChunkTimeout means that a chunk was not read in time: ask for a smaller one.
var ErrChunkTimeout = errors.New("timed out reading a chunk")

// ErrChunkTooLarge means that one answer does not hold the rows of a chunk: ask for fewer.
var ErrChunkTooLarge = errors.New("the rows are too large for one response")

// ErrPrimaryKeyChanged means that a table has no such range: it was altered since.
var ErrPrimaryKeyChanged = errors.New("the table's primary key has changed")

// ErrRowsNotRepairable means that the rows of a table cannot be told or written one by one.
var ErrRowsNotRepairable = errors.New("rows cannot be repaired")

// ErrNotPrimary means that a node was asked as the primary, and accepts no writes.
var ErrNotPrimary = errors.New("the queried node is not the primary")

// TableName is a table of a user schema.
type TableName struct {
	Schema string `json:"schema"`
	Table  string `json:"table"`
}

func (t TableName) String() string { return t.Schema + "." + t.Table }

// TrackedTable is a table whose rows are found again after it was renamed, exchanged with a partition,
// or rebuilt.
type TrackedTable struct {
	TableName
	// IDs are InnoDB's, of the table or its partitions: they stay with the rows. None: an older
	// release has noted the table.
	IDs []uint64 `json:"ids,omitempty"`
	// MaxTableID is the highest id of all tables at that time. What is rebuilt gets a higher one.
	MaxTableID uint64 `json:"newest,omitempty"`
}

// Key is a value of a table's primary key, or of its first columns, as the
// checksum functions of `watchdog/mysql` write it: numbers and times as text,
// strings as 0x and the hexadecimal digits of their bytes.
type Key []string

// TableRange is a way through a table's rows in the order of the primary key, chunk
// by chunk.
type TableRange struct {
	TableName
	After       Key  `json:"after"`  // begin after this key; nil: at the first row
	SingleChunk bool `json:"single"` // all of it in one chunk
	Upto        Key  `json:"upto"`   // end with this key; nil: with the last row
	Random      bool `json:"random"` // one chunk that begins somewhere
}

// Chunk is a range of a table's rows and what they come to.
type Chunk struct {
	TableName
	After Key `json:"after"` // exclusive; nil: from the first row
	Upto  Key `json:"upto"`  // inclusive; nil: to the last row
	// Rows is their number, -1 where the table is not there, and Sum the sum of
	// a hash of each, by the function Hash.
	Rows int64  `json:"rows"`
	Sum  string `json:"sum"`
	Hash string `json:"hash,omitempty"`
	// ColumnSignature stands for the columns that went into it, and the key.
	ColumnSignature string `json:"shape"`
	// Data are the rows themselves, where they were asked for.
	Data []Row `json:"data,omitempty"`
}

// HashCRC is a function for Chunk.Hash, a fast one. With it go keys of all kinds that have an
// order, and MySQL's generated ones, shown or not. HashLegacy is the same function by its name
// in the release before, which knows fewer of these; without a name it is a slow one.
const (
	HashCRC    = "crc32 2"
	HashLegacy = "crc32"
)

// TooManyRows is Chunk.Rows of a range that has so many more rows than the primary's that they
// were not read in time.
const TooManyRows = -2

// Size is about how many bytes its rows have on their way.
func (c *Chunk) Size() (n int) {
	for _, row := range c.Data {
		for _, v := range row {
			if v != nil {
				n += len(*v)
			}
		}
	}
	return n
}

// Row is one row of a table: the values of the columns that can be written to, in
// their order, each as a Key has it; nil: NULL.
type Row []*string

// String tells a row from all others.
func (r Row) String() string {
	var b strings.Builder
	for _, v := range r {
		if v == nil {
			b.WriteString("-;")
		} else {
			fmt.Fprintf(&b, "%d:%s;", len(*v), *v)
		}
	}
	return b.String()
}

// Equal says that two chunks of the same range hold the same.
func (c Chunk) Equal(o Chunk) bool {
	return c.Rows == o.Rows && c.Sum == o.Sum && c.Hash == o.Hash && c.ColumnSignature == o.ColumnSignature
}

// ChecksumRequest asks a node, under the lease, for chunks as of one position.
type ChecksumRequest struct {
	ClusterID  string       `json:"cluster_id"`
	Token      uint64       `json:"token"`
	ListTables bool         `json:"tables"` // only which tables there are
	Ranges     []TableRange `json:"walks"`  // in order, as far as time allows
	MaxRows    int          `json:"rows"`   // in a chunk, at most; 0: as the node sees fit
	WithRows   bool         `json:"data"`   // with the rows themselves
	Hash       string       `json:"hash,omitempty"`
	// MaxAgeSeconds says that sums will do which were read for another node, in the last so many seconds.
	MaxAgeSeconds float64 `json:"age,omitempty"`
	// RequirePrimary has a node refuse that accepts no writes: who asks may not have heard yet that
	// another one is the primary.
	RequirePrimary bool `json:"primary,omitempty"`
	// AllowLaterPosition says that the position may be a later one than the chunks are as of: to know that
	// exactly costs a server more than to read them.
	AllowLaterPosition bool `json:"later,omitempty"`
	// MaxSeconds is for how many seconds chunks are begun; 0: as the node sees fit.
	MaxSeconds float64 `json:"span,omitempty"`
}

// Checksums is the answer.
type Checksums struct {
	Position string  `json:"position"` // the executed set that the chunks are as of
	Chunks   []Chunk `json:"chunks"`
	// Seconds is how long the reading took, and Bytes about how much was read; 0: an older
	// release does not say.
	Seconds float64 `json:"seconds,omitempty"`
	Bytes   int64   `json:"bytes,omitempty"`
	// RangesDone counts the walks that are through, from the first on.
	RangesDone int `json:"ended"`
	// Tables are those that can be compared, and Skipped those that cannot.
	Tables  []TableSize    `json:"tables"`
	Skipped []SkippedTable `json:"left_out"`
}

// TableSize is a table and about how much it holds.
type TableSize struct {
	TableName
	Bytes int64 `json:"bytes"`
}

// SkippedTable is a table that was not compared.
type SkippedTable struct {
	Table  string `json:"table"`
	Reason string `json:"reason"`
}

// ChecksumSummary is what of a copy was compared with the primary, as history keeps
// it.
type ChecksumSummary struct {
	Mode         string         `json:"mode" tell:"all"` // sample | full
	Primary      string         `json:"with" tell:"all"` // the primary's node
	Tables       int            `json:"tables"`
	Chunks       int            `json:"chunks"`
	Rows         int64          `json:"rows"`
	Position     string         `json:"position" tell:"all"` // of the last comparison
	Skipped      []SkippedTable `json:"left_out"`            // the first ten
	SkippedCount int            `json:"omitted"`             // how many were left out in all
}

// Skip notes a table that is not compared.
func (c *ChecksumSummary) Skip(o SkippedTable) {
	c.SkippedCount++
	if len(c.Skipped) < 10 {
		c.Skipped = append(c.Skipped, o)
	}
}

func (c *ChecksumSummary) String() string {
	return fmt.Sprintf("%d rows in %d chunks of %d tables match %s (%s); %d tables skipped", c.Rows, c.Chunks, c.Tables, c.Primary, c.Mode, c.SkippedCount)
}
