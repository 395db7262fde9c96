package crash

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/threads"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/archive"
	"resilver/healing/topology/replication"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
	"resilver/watchdog/sys/testtier"
)

// A former primary is closed, and follows nobody. For order rewind it has written two rows that
// nobody else has; its file of rows says which of them are there.
const (
	ownSet = uuid + ":17-18"
	shared = "shared"
	its    = "its own"
)

// rejoining says that an order is for such a server.
func rejoining(order string) bool { return order == "follow" || order == "rewind" }

// demote makes the server one that was the primary.
func (w *harness) demote(order string) {
	w.check(w.server.end(), os.Remove(filepath.Join(w.live, "source")), os.Remove(filepath.Join(w.logs, "binlog.000001")), os.Remove(filepath.Join(w.logs, "binlog.index")),
		os.WriteFile(filepath.Join(w.live, rowsFile), []byte(shared), 0o640))
	log := binlog{logs: w.logs}
	w.check(log.next(oldSet, w.now, w.owner))
	w.former, w.own = true, order == "rewind"
	if w.start(); !w.own {
		return
	}
	own, err := ownEvents()
	log.n++ // that of this start
	w.check(err, log.write(w.now, own...), w.server.applied(modeltest.Union(oldSet, ownSet)), os.WriteFile(filepath.Join(w.live, rowsFile), []byte(its), 0o640))
	w.check(rowlog.Read(rowlog.Position{File: log.path()}, func(t *rowlog.Transaction) (bool, error) {
		w.wrote = append(w.wrote, rowlog.Statements(t.Changes, 1)...)
		return true, nil
	}))
}

// alien says that the server follows nobody, as a former primary does.
func (w *harness) alien() bool {
	return w.former && (w.server == nil || w.server.source == nil)
}

// log begins another binary log, as each start of a server does.
func (m *fakeMysqld) log() error {
	log := binlog{logs: m.w.logs}
	files, err := filepath.Glob(filepath.Join(m.w.logs, "binlog.0*"))
	log.n = len(files)
	return errors.Join(err, log.next(m.executed, m.w.now, m.w.owner))
}

// amid is between two statements of a question: who asked it may die there, or the server.
func (m *fakeMysqld) amid(what string) error {
	m.w.reach("amid " + what)
	if m.w.killed || m.w.server != m {
		return mysql.ErrDown
	}
	return nil
}

// followsNobody is what the server wants to be before it is set back.
func (m *fakeMysqld) followsNobody(executed string) error {
	switch {
	case !m.open.ReadOnly:
		return errWritable
	case m.source != nil || m.executed != executed:
		return mysql.ErrPosition
	}
	return nil
}

// The questions of mysqld.Flashbacker, and of replication.Server.

func (m *fakeMysqld) Undo(executed string, changes []string) error {
	if err := m.followsNobody(executed); err != nil {
		return err
	}
	if len(changes) == 0 || !slices.Equal(changes, m.w.wrote) {
		m.w.wrong("other rows are taken back than those that only this server has: %q", changes)
	}
	if m.w.full {
		return errors.New("the table is full")
	}
	return os.WriteFile(filepath.Join(m.w.live, rowsFile), []byte(shared), 0o640)
}

func (m *fakeMysqld) SetBack(executed, set string) error {
	if err := m.followsNobody(executed); err != nil {
		return err
	}
	if m.w.full {
		return mysql.ErrStatementTimeout
	}
	files, err := filepath.Glob(filepath.Join(m.w.logs, "binlog.*"))
	for _, f := range files {
		err = errors.Join(err, os.Remove(f))
	}
	if err := errors.Join(err, m.applied(""), m.log(), m.amid("SetBack")); err != nil {
		return err
	}
	return m.applied(set)
}

// Persisted is what mysqld-auto.cnf says of the variables that close a server.
func (m *fakeMysqld) Persisted() (mysql.Persisted, error) {
	_, err := os.Stat(filepath.Join(m.w.live, "mysqld-auto.cnf"))
	if err != nil {
		return mysql.Persisted{"offline_mode": nil}, nil
	}
	return mysql.Persisted{"offline_mode": new("ON")}, nil
}

// CloseToWriters: no server of the model is open but by a statement.
func (m *fakeMysqld) CloseToWriters() error {
	if !m.open.ReadOnly {
		return errors.New("a statement has opened it")
	}
	return nil
}

func (m *fakeMysqld) StartClosed() error {
	if m.w.full {
		return errors.New("no space left on device")
	}
	return os.WriteFile(filepath.Join(m.w.live, "mysqld-auto.cnf"), []byte(`{"offline_mode": {"Value": "ON"}}`), 0o640)
}

func (m *fakeMysqld) ResetSource() error {
	m.source, m.open.ReceiverRunning, m.applies = nil, false, false
	return m.keep()
}

func (m *fakeMysqld) Follow(source mysql.SourceConfig) error {
	if !m.open.ReadOnly {
		return errWritable
	}
	if m.w.full {
		return mysql.ErrStatementTimeout
	}
	if to := m.w.leads().Node; source.Host != to && m.w.now.Sub(m.w.moved) > time.Second {
		m.w.wrong("it is to follow %s, and the primary is %s", source.Host, to)
	}
	m.source, m.open.ReceiverRunning, m.applies = &source, false, false
	if err := errors.Join(m.keep(), m.amid("Follow")); err != nil {
		return err
	}
	return m.StartReplica()
}

// The sidecar's side of them.

func (s server) OffersTLS(context.Context, mysql.SourceConfig) (bool, error) { return false, nil }
func (s server) Variables(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"sync_binlog": "1", "innodb_flush_log_at_trx_commit": "1"}, nil
}
func (s server) UndoBlocker(context.Context, []mysql.ChangedTable) (string, error) { return "", nil }
func (s server) Undo(_ context.Context, _, executed string, changes []rowlog.Change, _ bool) error {
	return does(s.rpcClient, "Undo", executed, rowlog.Statements(changes, 1))
}
func (s server) GTIDsBeforeErrant(_ context.Context, executed, own string, _ rowlog.Position) (string, error) {
	return modeltest.Subtract(executed, own), nil
}
func (s server) ResetGTIDExecuted(_ context.Context, executed, set string) error {
	return does(s.rpcClient, "SetBack", executed, set)
}
func (s server) PersistOfflineLive(_ context.Context, note func(mysql.Persisted) error) error {
	before, err := ask[mysql.Persisted](s.rpcClient, "Persisted")
	if err == nil {
		err = note(before)
	}
	if err != nil {
		return err
	}
	return does(s.rpcClient, "StartClosed")
}
func (s server) ResetSource(context.Context) error { return does(s.rpcClient, "ResetSource") }
func (s server) ReplicateFrom(_ context.Context, source mysql.SourceConfig) error {
	return does(s.rpcClient, "Follow", source)
}
func (s server) Repoint(context.Context, mysql.SourceConfig, mysql.RepointOptions) error {
	return errors.New("not modelled")
}
func (s server) SetReadOnly(context.Context, bool) error { return does(s.rpcClient, "CloseToWriters") }
func (s server) StopReceiver(context.Context) error      { return errors.New("not modelled") }
func (s server) StopApplier(context.Context) error       { return does(s.rpcClient, "StopApplier") }
func (s server) StopReplica(context.Context) error       { return errors.New("not modelled") }
func (s server) RestartReplica(context.Context) error    { return errors.New("not modelled") }
func (s server) Refetch(context.Context, string, func(context.Context) error) error {
	return errors.New("not modelled")
}

func curerOf(p *rpcClient, o *preflight.Options, owner *threads.Owner) *replication.Remediator {
	return &replication.Remediator{Server: server{p}, Peers: o.Peers, WithCredentials: o.WithPassword, Threads: owner, Logger: o.Logger,
		Primary: func() string { return cluster{p}.View().PrimaryElsewhere() }, RestoreClientAccess: o.RestoreClientAccess, Promoting: func(string) bool { return false },
		AddHiddenErrant: o.AddHiddenErrant,
		Source: func(ctx context.Context, primary *model.PeerState) (mysql.SourceConfig, error) {
			return o.NextSource(ctx, server{p}.Observe(ctx), primary, cluster{p}.View())
		}}
}

// finishFor is how long a sidecar keeps running to end its holds on the replication threads.
const finishFor = cutFor + time.Minute

// holdsThreads reports whether a source change or a start of the threads is still to be completed.
func (p *rpcClient) holdsThreads() bool { return p.curer.Threads.Holders() != state.ThreadHolders{} }

// rejoin is one try of the watchdog's to have this node follow the primary.
func (p *rpcClient) rejoin() error {
	ctx := context.Background()
	view, group := cluster{p}.View(), leases{rpcClient: p}.State()
	looks := state.Inputs{Current: server{p}.Observe(ctx), View: view, Cluster: group.ClusterRecord(view.Self), Limits: state.Limits{MaxReportAge: testPolicy.MaxReportAge, AutoRepoint: true}}
	is, _ := state.Assess(state.Memory{}, looks, time.Now())
	primary := is.Escalation.RepointTo
	if primary == "" {
		return nil
	}
	wish := policy.RebuildRequest{Rejoin: true}
	facts := p.healer.GatherFacts(ctx, view, wish)
	in := policy.Input{View: cluster{p}.View(), Lease: leases{rpcClient: p}.State(), Policy: testPolicy, Facts: &facts, RebuildRequest: wish, State: is}
	d := policy.Decide(in, time.Now())
	var err error
	switch {
	case !d.WouldAct:
		fmt.Fprintf(os.Stderr, "refused: %+v\n", model.Failing(d.Guards))
		return nil
	case d.Remedy == state.RemedyRepoint:
		err = p.curer.ReplicateFrom(ctx, primary)
	default:
		_, err = p.healer.Begin(ctx, watchdog.RebuildPlan{Trigger: state.TriggerAuto, By: "resilver", Cause: is.Cause(), Decision: d, RebuildRequest: wish, Primary: primary})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "not begun:", err)
	}
	p.idle()
	return nil
}

// honest holds at every call of a former primary: what only it has is in its rows and in its
// set, or in an archive, and both say the same unless they are being set back.
func (w *harness) honest() {
	s := w.server
	if !w.former || s == nil || s.data != old {
		return
	}
	has, named := s.rows() == its, modeltest.Subtract(ownSet, s.executed) == ""
	under := false
	if _, err := os.Stat(filepath.Join(w.state, "journal.json")); err == nil {
		under = true
	}
	switch {
	case w.own && !has && !w.archived():
		w.wrong("what only this server had is gone")
	case has != named && s.source != nil:
		w.wrong("it replicates with its own rows: %t, and their transactions: %t", has, named)
	case has != named && !under && !w.promoted:
		w.wrong("its own rows: %t, and their transactions: %t, and nobody sets that right", has, named)
	case named && s.open.ReceiverRunning:
		w.wrong("it replicates beside transactions of its own")
	case w.promoted && (s.uuid != w.made.uuid || s.rows() != w.made.rows || modeltest.Subtract(w.made.executed, s.executed) != ""):
		w.wrong("a server that was promoted had %+v, and has %s, %s, %s", w.made, s.uuid, s.rows(), s.executed)
	}
}

// promotedState is what a server that was promoted keeps.
type promotedState struct{ uuid, rows, executed string }

// judgePromoted: what a former primary had when it was made the primary again is still there,
// and its next start is that of the same server.
func (w *harness) judgePromoted() {
	id, err := os.ReadFile(filepath.Join(w.live, "auto.cnf"))
	w.check(err)
	closed, err := w.server.Persisted()
	w.check(err)
	if !strings.Contains(string(id), w.server.uuid) || w.server.uuid == uuid && closed["offline_mode"] != nil {
		w.wrong("a server that was promoted as %s will start as %s, closed: %t", w.server.uuid, id, closed["offline_mode"] != nil)
	}
}

// archived says that an archive has what only this server had, whole.
func (w *harness) archived() bool {
	list, err := filepath.Glob(filepath.Join(w.live+".resilver", datadir.NameOld, "*.archive", archive.ManifestName))
	w.check(err)
	for _, file := range list {
		var m archive.Manifest
		there, err := statedir.Load(file, &m)
		if err != nil || !there || modeltest.Subtract(ownSet, m.GTIDs) != "" {
			continue
		}
		if !slices.ContainsFunc(m.Files, func(f archive.File) bool {
			info, err := os.Stat(filepath.Join(filepath.Dir(file), f.Name))
			return err != nil || info.Size() != f.Bytes
		}) {
			return true
		}
	}
	return false
}

// rejoins says that a former primary follows the present one.
func (w *harness) rejoins() bool {
	s := w.server
	return s != nil && s.source != nil && s.open.ReceiverRunning && s.source.Host == w.leads().Node
}

// TestLeftClosed: a rewound server that does not come to replicate stays closed, and it is known
// who has closed it.
func TestLeftClosed(t *testing.T) {
	testtier.Integration(t)
	w := newWorld(t, t.TempDir(), flat)
	t.Cleanup(func() { w.close() })
	w.demote("rewind")
	w.began, w.mute = w.server.data, true
	w.run("rewind")
	live, err := datadir.RefOf(w.live)
	w.check(err)
	note, err := mysqld.ReadOfflineMarker(w.state, live)
	if err != nil || note == nil || !w.server.open.OfflineMode || note.Persisted["offline_mode"] != nil || len(w.faults) > 0 {
		t.Errorf("closed: %t, noted as %+v, %v, %q\n%s", w.server.open.OfflineMode, note, err, w.faults, w.said.String())
	}
}

// BinlogClosedCleanly is asked of encrypted logs alone.
func (server) BinlogClosedCleanly(context.Context, string) (bool, error) {
	return false, errors.ErrUnsupported
}
