package mysqlsim

import (
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// transaction is a session's open transaction.
type transaction struct {
	explicit   bool // it does not end with its first statement
	began      time.Time
	changes    []binlogfile.RowChange
	locked     []rowKey
	savepoints map[string]int // the number of changes
	snapshot   *snapshot      // nil before the first read
}

// snapshot is the moment that a transaction reads.
type snapshot struct {
	changes  int // the length of database.history
	position position
}

type rowKey struct {
	table string
	id    int64
}

func (ss *session) beginTransaction(explicit bool) {
	ss.tx = &transaction{explicit: explicit, began: time.Now(), savepoints: map[string]int{}}
}

func (ss *session) takeSnapshot() {
	if data := ss.server.data; ss.tx.snapshot == nil {
		ss.tx.snapshot = &snapshot{len(data.history), data.committed}
	}
}

// rows returns the rows of a table of the schema shop that the session sees, sorted by id. Inside session.write these
// are the latest committed ones rather than the snapshot's.
func (ss *session) rows(table string) []binlogfile.Row {
	data := ss.server.data
	if ss.tx == nil {
		return sortedRows(data.tables[table])
	}

	rows := maps.Clone(data.tables[table])
	if !ss.writing {
		ss.takeSnapshot()
		for _, change := range slices.Backward(data.history[ss.tx.snapshot.changes:]) {
			if change.Table == table {
				applyChange(rows, change.After, change.Before)
			}
		}
	}
	for _, change := range ss.tx.changes {
		if change.Table == table {
			applyChange(rows, change.Before, change.After)
		}
	}
	return sortedRows(rows)
}

// lockRow locks an id until the transaction ends, and returns its row, or nil if there is none.
func (ss *session) lockRow(table string, id int64) (*binlogfile.Row, error) {
	s := ss.server
	key := rowKey{table, id}
	if s.rowLocks[key] != ss {
		timeout := time.Duration(ss.number("innodb_lock_wait_timeout")) * time.Second
		if err := ss.await(stateRowLock, timeout, func() bool { return s.rowLocks[key] == nil }); err != nil {
			return nil, err
		}
		s.rowLocks[key] = ss
		ss.tx.locked = append(ss.tx.locked, key)
	} else {
		for _, change := range slices.Backward(ss.tx.changes) {
			switch {
			case change.Table != table:
			case change.After != nil && change.After.ID == id:
				return new(*change.After), nil
			case change.Before != nil && change.Before.ID == id:
				return nil, nil
			}
		}
	}

	if v, found := s.data.tables[table][id]; found {
		return &binlogfile.Row{ID: id, V: v}, nil
	}
	return nil, nil
}

// stateRowLock is the state of a session that waits for a row lock.
const stateRowLock = "updating"

// change adds a change of a locked row to the transaction.
func (ss *session) change(change binlogfile.RowChange) { ss.tx.changes = append(ss.tx.changes, change) }

// write runs a statement that changes rows. It undoes the statement after an error, and commits it with autocommit.
func (ss *session) write(statement func() error) error {
	if err := ss.beginWrite(); err != nil {
		return err
	}
	defer ss.endWrite()
	if ss.tx == nil {
		ss.beginTransaction(ss.variable("autocommit") == off)
	}

	before := len(ss.tx.changes)
	err := statement()
	switch {
	case err != nil && ss.tx.explicit:
		ss.tx.changes = ss.tx.changes[:before]
	case err != nil:
		ss.endTransaction()
	case !ss.tx.explicit:
		err = ss.commit()
	}
	return err
}

// writeDDL runs a statement that a backup lock blocks too. The statement commits by itself.
func (ss *session) writeDDL(statement func() error) error {
	if err := ss.commit(); err != nil {
		return err
	}
	if err := ss.awaitLock("Waiting for backup lock", func(other *session) bool { return other.backupStage >= stageBlockDDL }); err != nil {
		return err
	}
	if err := ss.beginWrite(); err != nil {
		return err
	}
	defer ss.endWrite()
	return statement()
}

func (ss *session) beginWrite() error {
	if err := ss.checkWritable(); err != nil {
		return err
	}
	if err := ss.awaitGlobalLock(); err != nil {
		return err
	}
	err := ss.checkWritable()
	ss.writing = err == nil
	return err
}

func (ss *session) endWrite() {
	ss.writing = false
	ss.server.changed.Broadcast()
}

// commit commits the open transaction, if there is one. After an error it is rolled back.
func (ss *session) commit() error {
	if ss.tx == nil {
		return nil
	}
	defer ss.endTransaction()
	if len(ss.tx.changes) == 0 {
		if ss.gtid.Sequence == 0 {
			return nil
		}
		return ss.commitTransaction(binlogfile.Transaction{}) // neither locks nor read_only stop an empty one
	}

	return ss.commitUnderLock(binlogfile.Transaction{Changes: ss.tx.changes})
}

func (ss *session) commitUnderLock(t binlogfile.Transaction) error {
	if err := ss.awaitCommitLock(); err != nil {
		return err
	}
	defer func() { ss.committing = false }()
	if err := ss.checkWritable(); err != nil {
		return err
	}
	return ss.commitTransaction(t)
}

// endTransaction drops the open transaction, and releases its locks.
func (ss *session) endTransaction() {
	if ss.tx == nil {
		return
	}
	for _, key := range ss.tx.locked {
		delete(ss.server.rowLocks, key)
	}
	ss.tx = nil
	ss.gtid = binlogfile.Transaction{}
	ss.server.changed.Broadcast()
}

// startTransaction runs BEGIN or START TRANSACTION.
func (ss *session) startTransaction(p *parser) error {
	if err := ss.commit(); err != nil {
		return err
	}
	ss.beginTransaction(true)
	for p.accept(",") || p.accept("READ", "ONLY|WRITE") || p.accept("WITH", "CONSISTENT", "SNAPSHOT") {
		ss.takeSnapshot()
	}
	return p.end()
}

func (ss *session) setSavepoint(name string) {
	if ss.tx != nil {
		ss.tx.savepoints[strings.ToLower(name)] = len(ss.tx.changes)
	}
}

func (ss *session) rollBackTo(name string) error {
	if ss.tx != nil {
		if count, found := ss.tx.savepoints[strings.ToLower(name)]; found && count <= len(ss.tx.changes) {
			ss.tx.changes = ss.tx.changes[:count]
			return nil
		}
	}
	return sqlError(1305, "SAVEPOINT %s does not exist", name)
}
