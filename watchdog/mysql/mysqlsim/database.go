package mysqlsim

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// journalName is the file that stands for all of InnoDB's. It holds one JSON record a line.
const journalName = "ibdata1"

// database is what the storage engine holds: the result of applying the journal's records in order.
type database struct {
	engine     Engine
	tables     map[string]map[int64]int64 // v by id, for each table of the schema shop
	history    []binlogfile.RowChange     // every committed change, with which snapshots look back
	events     []scheduledEvent
	accounts   []account
	statements []string    // the account statements from which accounts results
	executed   gtidset.Set // MySQL's gtid_executed
	slavePos   gtidList    // MariaDB's gtid_slave_pos
	committed  position    // the end of the last committed transaction in the binary log
	source     sourceOptions
	installed  map[string]string // mysql.plugin
}

// record is one atomic change of the database. Nil fields change nothing.
type record struct {
	Engine      Engine                  `json:",omitempty"` // only in the first record
	Transaction *binlogfile.Transaction `json:",omitempty"` // its Sequence is 0 if it has no GTID
	Replicated  bool                    `json:",omitempty"` // the transaction advances gtid_slave_pos
	Committed   *position               `json:",omitempty"`
	Executed    *gtidset.Set            `json:",omitempty"`
	SlavePos    *gtidList               `json:",omitempty"`
	Source      *sourceOptions          `json:",omitempty"` // MySQL's mysql.slave_master_info; empty without a source
	Events      *[]scheduledEvent       `json:",omitempty"`
	Installed   *map[string]string      `json:",omitempty"`
}

// loadDatabase applies a journal, and returns the size of its intact part. A crash may have torn the last record.
func loadDatabase(engine Engine, journal []byte) (*database, int64, error) {
	d := &database{
		tables:    map[string]map[int64]int64{"t": {}, "ignored": {}},
		accounts:  []account{rootAccount(engine)},
		installed: map[string]string{},
	}
	records, size := decodeLines[record](journal)
	if len(records) == 0 || records[0].Engine != engine {
		return nil, 0, fmt.Errorf("%s is missing or damaged, or is not a file of %s", journalName, engine)
	}
	d.engine = engine
	for _, r := range records {
		d.apply(r)
	}
	return d, size, nil
}

// RowsInTablespace returns the ids of the rows of shop.t in the content of a file ibdata1, or nil if that is damaged.
func RowsInTablespace(engine Engine, content []byte) []int64 {
	d, _, err := loadDatabase(engine, content)
	if err != nil {
		return nil
	}
	return slices.Sorted(maps.Keys(d.tables["t"]))
}

// decodeLines decodes JSON lines up to the first damaged one, and returns their size.
func decodeLines[T any](content []byte) (values []T, size int64) {
	for line := range bytes.Lines(content) {
		var value T
		if !bytes.HasSuffix(line, []byte("\n")) || json.Unmarshal(line, &value) != nil {
			break
		}
		values = append(values, value)
		size += int64(len(line))
	}
	return values, size
}

func encodeLines[T any](values ...T) []byte {
	var lines bytes.Buffer
	encoder := json.NewEncoder(&lines)
	for _, value := range values {
		if err := encoder.Encode(value); err != nil {
			panic(err) // the types of this package can always be encoded
		}
	}
	return lines.Bytes()
}

func (d *database) apply(r record) {
	if r.Transaction != nil {
		d.applyTransaction(*r.Transaction, r.Replicated)
	}
	if r.Committed != nil {
		d.committed = *r.Committed
	}
	if r.Executed != nil {
		d.executed = *r.Executed
	}
	if r.SlavePos != nil {
		d.slavePos = *r.SlavePos
	}
	if r.Source != nil {
		d.source = *r.Source
	}
	if r.Events != nil {
		d.events = *r.Events
	}
	if r.Installed != nil {
		d.installed = *r.Installed
	}
}

func (d *database) applyTransaction(t binlogfile.Transaction, replicated bool) {
	for _, change := range t.Changes {
		applyChange(d.tables[change.Table], change.Before, change.After)
	}
	d.history = append(d.history, t.Changes...)

	if isAccountStatement(t.Statement) {
		if accounts, err := changeAccounts(d.engine, d.accounts, t.Statement); err == nil {
			d.accounts = accounts
			d.statements = append(d.statements, t.Statement)
		}
	}
	if event, ok := parseEventStatement(d.engine, t.Statement); ok {
		d.applyEventStatement(event, t.ServerID, replicated)
	}

	switch {
	case t.UUID != "":
		d.executed = d.executed.Union(mysqlGTID(t))
	case replicated:
		d.slavePos = d.slavePos.withPosition(mariadbGTID(t))
	}
}

func applyChange(table map[int64]int64, before, after *binlogfile.Row) {
	if before != nil {
		delete(table, before.ID)
	}
	if after != nil {
		table[after.ID] = after.V
	}
}

// copyRecords returns the journal of a physical copy.
func (d *database) copyRecords() []record {
	executed, slavePos, source, installed := d.executed, d.slavePos, d.source, d.installed
	records := []record{{Engine: d.engine, Executed: &executed, SlavePos: &slavePos, Source: &source, Installed: &installed, Events: new(d.events)}}
	for _, statement := range d.statements {
		records = append(records, record{Transaction: &binlogfile.Transaction{Statement: statement}})
	}

	var rows binlogfile.Transaction
	for _, table := range slices.Sorted(maps.Keys(d.tables)) {
		for _, row := range sortedRows(d.tables[table]) {
			rows.Changes = append(rows.Changes, binlogfile.RowChange{Schema: "shop", Table: table, After: &row})
		}
	}
	return append(records, record{Transaction: &rows})
}

func sortedRows(table map[int64]int64) []binlogfile.Row {
	rows := make([]binlogfile.Row, 0, len(table))
	for _, id := range slices.Sorted(maps.Keys(table)) {
		rows = append(rows, binlogfile.Row{ID: id, V: table[id]})
	}
	return rows
}

// store writes records to the journal, and then makes them visible.
func (s *Server) store(records ...record) {
	sync := s.number("innodb_flush_log_at_trx_commit") == 1 || records[0].Transaction == nil
	s.must(s.journal.append(s, encodeLines(records...), sync))
	for _, r := range records {
		s.data.apply(r)
	}
}
