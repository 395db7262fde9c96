package crash

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rows/compare/comparetest"
	"resilver/healing/rows/repair"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// The simulated table has one row. The old data lacks it, and therefore cannot apply failingGTID, the transaction
// that changes it. rowsFile records whether the row is present.
const (
	rowsFile    = "rows"
	failingGTID = db1UUID + ":4"
	rowMissing  = "lacking"
	rowPresent  = "equal"
)

// errWritable has the text of the error that mysql.Server returns if the server was promoted during an operation.
var errWritable = errors.New("this server was made writable meanwhile")

var repairedTable = model.TableName{Schema: "s", Table: "t"}

// rowState returns the contents of rowsFile.
func (m *fakeMysqld) rowState() string {
	text, err := os.ReadFile(filepath.Join(m.h.liveDir, rowsFile))
	m.h.must(err)
	return string(text)
}

// setRowState replaces the contents of rowsFile in the live datadir.
func (h *harness) setRowState(rows string) error {
	return os.WriteFile(filepath.Join(h.liveDir, rowsFile), []byte(rows), 0o640)
}

// setExecuted sets the executed GTID set, and stores it so that it survives a restart.
func (m *fakeMysqld) setExecuted(set string) error {
	m.executed = set
	return os.WriteFile(filepath.Join(m.h.liveDir, "gtids"), []byte(set), 0o640)
}

// replicate starts the applier if the server has a source. The old data then catches up with the primary, unless the
// missing row stops the applier.
func (m *fakeMysqld) replicate() error {
	m.applierStarted = m.source != nil
	if !m.applierStarted || m.data != oldData || m.applierStuck() {
		return nil
	}
	return m.setExecuted(modeltest.Union(m.executed, primaryGTIDs))
}

// applierStuck reports whether the applier cannot apply failingGTID because the row is missing.
func (m *fakeMysqld) applierStuck() bool {
	return m.data == oldData && modeltest.Subtract(failingGTID, m.executed) != "" && m.rowState() == rowMissing
}

// checkRowConsistency runs before every call. The server must never have applied failingGTID without having the row,
// so that it can be promoted at any moment without lacking anything that it had before.
func (h *harness) checkRowConsistency() {
	if h.server == nil || h.server.data != oldData {
		return
	}

	applied := modeltest.Subtract(failingGTID, h.server.executed) == ""
	if applied && h.server.rowState() == rowMissing {
		h.violationf("the transaction is applied, but its row is missing")
	}
}

// The following methods serve a row repair.

// RestoreRows adds the row that failingGTID needs.
func (m *fakeMysqld) RestoreRows() (mysql.RestoredRows, error) {
	switch {
	case modeltest.Subtract(failingGTID, m.executed) == "" || m.rowState() == rowPresent:
		return mysql.RestoredRows{}, mysql.ErrApplierRunning
	case !m.access.ReadOnly:
		return mysql.RestoredRows{}, errWritable
	case m.h.diskIsFull:
		return mysql.RestoredRows{}, errors.New("the table is full")
	}

	restored := mysql.RestoredRows{
		GTID:      failingGTID,
		Tables:    []model.TableName{repairedTable},
		Displaced: []model.TableRange{{TableName: repairedTable, SingleChunk: true}},
	}
	restored.Added = 1
	m.applierStarted = false // a failed applier does not restart automatically
	return restored, m.h.setRowState(rowPresent)
}

func (m *fakeMysqld) StopApplier() error {
	m.applierStarted = false
	return nil
}

// ApplyTo applies transactions up to position, and stops the applier there.
func (m *fakeMysqld) ApplyTo(position string) error {
	if !m.access.ReadOnly {
		return errWritable
	}
	m.applierStarted = false
	return m.setExecuted(position)
}

// Sums returns the local checksums of chunks. Only the old data is ever repaired.
func (m *fakeMysqld) Sums(chunks []model.Chunk) ([]model.Chunk, error) {
	if m.data != oldData {
		return nil, errors.New("other data are compared than those that are repaired")
	}
	return tableContents(m.rowState()).Checksums(chunks), nil
}

// tableContents returns the tables of a server whose rowsFile contains row.
func tableContents(row string) comparetest.Tables {
	if row == rowMissing {
		return comparetest.Tables{repairedTable: {}}
	}
	return comparetest.Tables{repairedTable: {1: 1}}
}

// Checksums returns the primary's checksums. Only the holder of the lease may request them.
func (h *harness) Checksums(node string, req model.ChecksumRequest) (model.Checksums, error) {
	if h.isPartitioned() || h.isDown(node) {
		return model.Checksums{}, errors.New("i/o timeout")
	}
	if !h.isLeaseHeld(req.Token) {
		return model.Checksums{}, model.ErrTokenStale
	}

	checksums := tableContents(rowPresent).Answer(req, 10, func() bool { return false })
	checksums.Position = primaryGTIDs
	return checksums, nil
}

// The following methods are the sidecar's side of those calls.

func (s serverClient) RepairBlocker(context.Context) (string, error) { return "", nil }

func (s serverClient) AlreadyHasRows(context.Context) (bool, error) { return false, nil }

func (s serverClient) RestoreSuperReadOnly(context.Context) error { return nil }

func (s serverClient) StartApplier(ctx context.Context) error { return s.StartReplica(ctx) }

func (s serverClient) RestoreRows(_ context.Context, _ int, record func(mysql.RestoredRows, string) error) (mysql.RestoredRows, error) {
	if err := record(mysql.RestoredRows{Tables: []model.TableName{repairedTable}, RepairCounts: mysql.RepairCounts{Added: 1}}, "-- the row\n"); err != nil {
		return mysql.RestoredRows{}, err
	}
	return callFor[mysql.RestoredRows](s.rpcClient, "RestoreRows")
}

func (s serverClient) TrackTables(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	return comparetest.IDs(nil).TrackTables(ctx, tables)
}

func (s serverClient) FindTrackedTables(ctx context.Context, tracked []model.TrackedTable) (found, newer []model.TableName, err error) {
	return comparetest.IDs(nil).FindTrackedTables(ctx, tracked)
}

func (s serverClient) InsertMissingRows(context.Context, []model.Chunk, func(mysql.RepairCounts, string) error) (mysql.RepairCounts, error) {
	return mysql.RepairCounts{}, errors.New("the log has all rows in full")
}

func (s serverClient) ApplyUntil(_ context.Context, _, position string, _ time.Duration) error {
	return call(s.rpcClient, "ApplyTo", position)
}

func (s serverClient) ChecksumChunks(_ context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
	return callFor[[]model.Chunk](s.rpcClient, "Sums", chunks)
}

func (s serverClient) RepairRows(context.Context, string, []model.Chunk, mysql.ExtraRowPolicy, func(mysql.RepairCounts, string) error) (mysql.RepairCounts, error) {
	return mysql.RepairCounts{}, errors.New("nothing differs")
}

// checkRepairResult checks a row repair that reported success. The row must be present, the applier must run, the
// data must be marked as unverified, and the replaced rows must have been saved.
func (h *harness) checkRepairResult(data string) {
	if len(h.history) == 0 || data != oldData || h.formerPrimary || h.history[0].Outcome != model.Healed {
		return
	}

	condition := repair.DataCondition(h.liveDir)
	unverified := condition != nil && condition.ID == state.RowsUnverified
	if h.server.rowState() != rowPresent || !unverified || !h.server.applierStarted {
		h.violationf("healed with row state %s, data condition %v, applier started: %t",
			h.server.rowState(), condition, h.server.applierStarted)
	}

	savedRows := filepath.Join(h.liveDir+".resilver", datadir.NameRepairs, h.history[0].ID+".sql")
	if h.history[0].Repaired.File != savedRows {
		return
	}
	if text, err := os.ReadFile(savedRows); err != nil || !strings.Contains(string(text), "the row") {
		h.violationf("the replaced rows were not saved: %s, %v", text, err)
	}
}
