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
	rowsFile = "rows"
	changes1 = first + ":4"
	lacking  = "lacking"
	equal    = "equal"
)

// errWritable is what mysql.Server says then.
var errWritable = errors.New("this server was made writable meanwhile")

var table = model.TableName{Schema: "s", Table: "t"}

// rows is what the server holds of the row.
func (m *fakeMysqld) rows() string {
	text, err := os.ReadFile(filepath.Join(m.w.live, rowsFile))
	m.w.check(err)
	return string(text)
}

// applied has the server at an executed set, which outlives it.
func (m *fakeMysqld) applied(set string) error {
	m.executed = set
	return os.WriteFile(filepath.Join(m.w.live, "gtids"), []byte(set), 0o640)
}

// replicate is what a replica does by itself once its threads were started: it goes on to
// the transaction that changes the row, and past it where that is there.
func (m *fakeMysqld) replicate() error {
	if m.applies = m.source != nil; !m.applies || m.data != old || m.applierStuck() {
		return nil
	}
	return m.applied(modeltest.Union(m.executed, allSet))
}

// applierStuck says that the applier cannot go on.
func (m *fakeMysqld) applierStuck() bool {
	return m.data == old && modeltest.Subtract(changes1, m.executed) != "" && m.rows() == lacking
}

// believed holds at every call: no server has applied the transaction without the row. One
// that is made the primary at any moment lacks nothing that it had before.
func (w *harness) believed() {
	if w.server != nil && w.server.data == old && modeltest.Subtract(changes1, w.server.executed) == "" && w.server.rows() == lacking {
		w.wrong("the transaction is applied, and its row is not there")
	}
}

// The questions of mysqld.Repairer.

func (m *fakeMysqld) RestoreRows() (mysql.RestoredRows, error) {
	switch {
	case modeltest.Subtract(changes1, m.executed) == "" || m.rows() == equal:
		return mysql.RestoredRows{}, mysql.ErrApplierRunning
	case !m.open.ReadOnly:
		return mysql.RestoredRows{}, errWritable
	case m.w.full:
		return mysql.RestoredRows{}, errors.New("the table is full")
	}
	done := mysql.RestoredRows{GTID: changes1, Tables: []model.TableName{table}, Displaced: []model.TableRange{{TableName: table, SingleChunk: true}}}
	done.Added = 1
	m.applies = false // a failed applier does not start by itself
	return done, os.WriteFile(filepath.Join(m.w.live, rowsFile), []byte(equal), 0o640)
}

func (m *fakeMysqld) StopApplier() error {
	m.applies = false
	return nil
}

// ApplyTo has the applier stand at a position.
func (m *fakeMysqld) ApplyTo(position string) error {
	if !m.open.ReadOnly {
		return errWritable
	}
	m.applies = false
	return m.applied(position)
}

func (m *fakeMysqld) Sums(chunks []model.Chunk) ([]model.Chunk, error) {
	if m.data != old {
		return nil, errors.New("other data are compared than those that are repaired")
	}
	return tables(m.rows()).Sums(chunks), nil
}

// tables of a server whose row is lacking, or not.
func tables(row string) comparetest.Tables {
	if row == lacking {
		return comparetest.Tables{table: {}}
	}
	return comparetest.Tables{table: {1: 1}}
}

// Checksums are those of the primary.
func (w *harness) Checksums(node string, order model.ChecksumRequest) (model.Checksums, error) {
	if w.alone() || w.away(node) {
		return model.Checksums{}, errors.New("i/o timeout")
	}
	if !w.holds(order.Token) {
		return model.Checksums{}, model.ErrTokenStale
	}
	out := tables(equal).Answer(order, 10, func() bool { return false })
	out.Position = allSet
	return out, nil
}

// The sidecar's side of them.

func (s server) RepairBlocker(context.Context) (string, error) { return "", nil }
func (s server) AlreadyHasRows(context.Context) (bool, error)  { return false, nil }
func (s server) RestoreSuperReadOnly(context.Context) error    { return nil }
func (s server) StartApplier(ctx context.Context) error        { return s.StartReplica(ctx) }
func (s server) RestoreRows(_ context.Context, _ int, record func(mysql.RestoredRows, string) error) (mysql.RestoredRows, error) {
	if err := record(mysql.RestoredRows{Tables: []model.TableName{table}, RepairCounts: mysql.RepairCounts{Added: 1}}, "-- the row\n"); err != nil {
		return mysql.RestoredRows{}, err
	}
	return ask[mysql.RestoredRows](s.rpcClient, "RestoreRows")
}
func (s server) TrackTables(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error) {
	return comparetest.IDs(nil).TrackTables(ctx, tables)
}
func (s server) FindTrackedTables(ctx context.Context, traced []model.TrackedTable) (found, newer []model.TableName, err error) {
	return comparetest.IDs(nil).FindTrackedTables(ctx, traced)
}
func (s server) InsertMissingRows(context.Context, []model.Chunk, func(mysql.RepairCounts, string) error) (mysql.RepairCounts, error) {
	return mysql.RepairCounts{}, errors.New("the log has all rows in full")
}
func (s server) ApplyUntil(_ context.Context, _, position string, _ time.Duration) error {
	return does(s.rpcClient, "ApplyTo", position)
}
func (s server) ChecksumChunks(_ context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
	return ask[[]model.Chunk](s.rpcClient, "Sums", chunks)
}
func (s server) RepairRows(context.Context, string, []model.Chunk, mysql.ExtraRowPolicy, func(mysql.RepairCounts, string) error) (mysql.RepairCounts, error) {
	return mysql.RepairCounts{}, errors.New("nothing differs")
}

// judgeRepair says what is wrong with a repair that has ended.
func (w *harness) judgeRepair(data string) {
	if len(w.history) == 0 || data != old || w.former || w.history[0].Outcome != model.Healed {
		return
	}
	if d := repair.DataCondition(w.live); w.server.rows() != equal || d == nil || d.ID != state.RowsUnverified || !w.server.applies {
		w.wrong("it is healed, and %s, in doubt: %v, applies: %t", w.server.rows(), d, w.server.applies)
	}
	if replaced := filepath.Join(w.live+".resilver", datadir.NameRepairs, w.history[0].ID+".sql"); w.history[0].Repaired.File == replaced {
		if text, err := os.ReadFile(replaced); err != nil || !strings.Contains(string(text), "the row") {
			w.wrong("the replaced rows are not kept: %s, %v", text, err)
		}
	}
}
