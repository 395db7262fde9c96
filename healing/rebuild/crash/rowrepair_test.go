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

// The one row of the model: old data lack it, and cannot apply the transaction that
// changes it. Its file has what they hold of it.
const (
	rowsFile    = "rows"
	failingGTID = db1UUID + ":4"
	rowMissing  = "lacking"
	rowPresent  = "equal"
)

// errWritable is what mysql.Server says then.
var errWritable = errors.New("this server was made writable meanwhile")

var repairedTable = model.TableName{Schema: "s", Table: "t"}

// rowState is what the server holds of the row.
func (m *fakeMysqld) rowState() string {
	text, err := os.ReadFile(filepath.Join(m.h.liveDir, rowsFile))
	m.h.must(err)
	return string(text)
}

// setExecuted has the server at an executed set, which outlives it.
func (m *fakeMysqld) setExecuted(set string) error {
	m.executed = set
	return os.WriteFile(filepath.Join(m.h.liveDir, "gtids"), []byte(set), 0o640)
}

// replicate is what a replica does by itself once its threads were started: it goes on to
// the transaction that changes the row, and past it where that is there.
func (m *fakeMysqld) replicate() error {
	if m.applierStarted = m.source != nil; !m.applierStarted || m.data != oldData || m.applierStuck() {
		return nil
	}
	return m.setExecuted(modeltest.Union(m.executed, primaryGTIDs))
}

// applierStuck says that the applier cannot go on.
func (m *fakeMysqld) applierStuck() bool {
	return m.data == oldData && modeltest.Subtract(failingGTID, m.executed) != "" && m.rowState() == rowMissing
}

// checkRowConsistency holds at every call: no server has applied the transaction without the row. One
// that is made the primary at any moment lacks nothing that it had before.
func (h *harness) checkRowConsistency() {
	if h.server != nil && h.server.data == oldData && modeltest.Subtract(failingGTID, h.server.executed) == "" && h.server.rowState() == rowMissing {
		h.violationf("the transaction is applied, and its row is not there")
	}
}

// The questions of mysqld.Repairer.

func (m *fakeMysqld) RestoreRows() (mysql.RestoredRows, error) {
	switch {
	case modeltest.Subtract(failingGTID, m.executed) == "" || m.rowState() == rowPresent:
		return mysql.RestoredRows{}, mysql.ErrApplierRunning
	case !m.access.ReadOnly:
		return mysql.RestoredRows{}, errWritable
	case m.h.diskIsFull:
		return mysql.RestoredRows{}, errors.New("the table is full")
	}
	done := mysql.RestoredRows{GTID: failingGTID, Tables: []model.TableName{repairedTable}, Displaced: []model.TableRange{{TableName: repairedTable, SingleChunk: true}}}
	done.Added = 1
	m.applierStarted = false // a failed applier does not start by itself
	return done, os.WriteFile(filepath.Join(m.h.liveDir, rowsFile), []byte(rowPresent), 0o640)
}

func (m *fakeMysqld) StopApplier() error {
	m.applierStarted = false
	return nil
}

// ApplyTo has the applier stand at a position.
func (m *fakeMysqld) ApplyTo(position string) error {
	if !m.access.ReadOnly {
		return errWritable
	}
	m.applierStarted = false
	return m.setExecuted(position)
}

func (m *fakeMysqld) Sums(chunks []model.Chunk) ([]model.Chunk, error) {
	if m.data != oldData {
		return nil, errors.New("other data are compared than those that are repaired")
	}
	return tableContents(m.rowState()).Sums(chunks), nil
}

// tableContents of a server whose row is lacking, or not.
func tableContents(row string) comparetest.Tables {
	if row == rowMissing {
		return comparetest.Tables{repairedTable: {}}
	}
	return comparetest.Tables{repairedTable: {1: 1}}
}

// Checksums are those of the primary.
func (h *harness) Checksums(node string, order model.ChecksumRequest) (model.Checksums, error) {
	if h.isPartitioned() || h.isDown(node) {
		return model.Checksums{}, errors.New("i/o timeout")
	}
	if !h.isLeaseHeld(order.Token) {
		return model.Checksums{}, model.ErrTokenStale
	}
	out := tableContents(rowPresent).Answer(order, 10, func() bool { return false })
	out.Position = primaryGTIDs
	return out, nil
}

// The sidecar's side of them.

func (s serverClient) RepairBlocker(context.Context) (string, error) { return "", nil }
func (s serverClient) AlreadyHasRows(context.Context) (bool, error)  { return false, nil }
func (s serverClient) RestoreSuperReadOnly(context.Context) error    { return nil }
func (s serverClient) StartApplier(ctx context.Context) error        { return s.StartReplica(ctx) }
func (s serverClient) RestoreRows(_ context.Context, _ int, record func(mysql.RestoredRows, string) error) (mysql.RestoredRows, error) {
	if err := record(mysql.RestoredRows{Tables: []model.TableName{repairedTable}, RepairCounts: mysql.RepairCounts{Added: 1}}, "-- the row\n"); err != nil {
		return mysql.RestoredRows{}, err
	}
	return callFor[mysql.RestoredRows](s.rpcClient, "RestoreRows")
}
func (s serverClient) TrackTables(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	return comparetest.IDs(nil).TrackTables(ctx, tables)
}
func (s serverClient) FindTrackedTables(ctx context.Context, traced []model.TrackedTable) (found, newer []model.TableName, err error) {
	return comparetest.IDs(nil).FindTrackedTables(ctx, traced)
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

// checkRepairResult says what is wrong with a repair that has ended.
func (h *harness) checkRepairResult(data string) {
	if len(h.history) == 0 || data != oldData || h.formerPrimary || h.history[0].Outcome != model.Healed {
		return
	}
	if d := repair.DataCondition(h.liveDir); h.server.rowState() != rowPresent || d == nil || d.ID != state.RowsUnverified || !h.server.applierStarted {
		h.violationf("it is healed, and %s, in doubt: %v, applies: %t", h.server.rowState(), d, h.server.applierStarted)
	}
	if replaced := filepath.Join(h.liveDir+".resilver", datadir.NameRepairs, h.history[0].ID+".sql"); h.history[0].Repaired.File == replaced {
		if text, err := os.ReadFile(replaced); err != nil || !strings.Contains(string(text), "the row") {
			h.violationf("the replaced rows are not kept: %s, %v", text, err)
		}
	}
}
