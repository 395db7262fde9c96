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
	errantGTIDs = localUUID + ":17-18"
	rowsInSync  = "shared"
	rowsErrant  = "its own"
)

// isRejoinOrder says that an order is for such a server.
func isRejoinOrder(order string) bool { return order == "follow" || order == "rewind" }

// makeFormerPrimary makes the server one that was the primary.
func (h *harness) makeFormerPrimary(order string) {
	h.must(h.server.shutDown(), os.Remove(filepath.Join(h.liveDir, "source")), os.Remove(filepath.Join(h.logDir, "binlog.000001")), os.Remove(filepath.Join(h.logDir, "binlog.index")),
		os.WriteFile(filepath.Join(h.liveDir, rowsFile), []byte(rowsInSync), 0o640))
	log := binlogWriter{dir: h.logDir}
	h.must(log.rotate(oldGTIDs, h.now, h.ownerUID))
	h.formerPrimary, h.hasErrant = true, order == "rewind"
	if h.startMysqld(); !h.hasErrant {
		return
	}
	own, err := errantEvents()
	log.number++ // that of this start
	h.must(err, log.write(h.now, own...), h.server.setExecuted(modeltest.Union(oldGTIDs, errantGTIDs)), os.WriteFile(filepath.Join(h.liveDir, rowsFile), []byte(rowsErrant), 0o640))
	h.must(rowlog.Read(rowlog.Position{File: log.path()}, func(t *rowlog.Transaction) (bool, error) {
		h.errantStatements = append(h.errantStatements, rowlog.Statements(t.Changes, 1)...)
		return true, nil
	}))
}

// isDetachedFormerPrimary says that the server follows nobody, as a former primary does.
func (h *harness) isDetachedFormerPrimary() bool {
	return h.formerPrimary && (h.server == nil || h.server.source == nil)
}

// rotateBinlog begins another binary log, as each start of a server does.
func (m *fakeMysqld) rotateBinlog() error {
	log := binlogWriter{dir: m.h.logDir}
	files, err := filepath.Glob(filepath.Join(m.h.logDir, "binlog.0*"))
	log.number = len(files)
	return errors.Join(err, log.rotate(m.executed, m.h.now, m.h.ownerUID))
}

// passMidCall is between two statements of a question: who asked it may die there, or the server.
func (m *fakeMysqld) passMidCall(what string) error {
	m.h.passInjectionPoint("amid " + what)
	if m.h.sidecarKilled || m.h.server != m {
		return mysql.ErrDown
	}
	return nil
}

// requireDetachedAt is what the server wants to be before it is set back.
func (m *fakeMysqld) requireDetachedAt(executed string) error {
	switch {
	case !m.access.ReadOnly:
		return errWritable
	case m.source != nil || m.executed != executed:
		return mysql.ErrPosition
	}
	return nil
}

// The questions of mysqld.Flashbacker, and of replication.Server.

func (m *fakeMysqld) Undo(executed string, changes []string) error {
	if err := m.requireDetachedAt(executed); err != nil {
		return err
	}
	if len(changes) == 0 || !slices.Equal(changes, m.h.errantStatements) {
		m.h.violationf("other rows are taken back than those that only this server has: %q", changes)
	}
	if m.h.diskIsFull {
		return errors.New("the table is full")
	}
	return os.WriteFile(filepath.Join(m.h.liveDir, rowsFile), []byte(rowsInSync), 0o640)
}

func (m *fakeMysqld) SetBack(executed, set string) error {
	if err := m.requireDetachedAt(executed); err != nil {
		return err
	}
	if m.h.diskIsFull {
		return mysql.ErrStatementTimeout
	}
	files, err := filepath.Glob(filepath.Join(m.h.logDir, "binlog.*"))
	for _, f := range files {
		err = errors.Join(err, os.Remove(f))
	}
	if err := errors.Join(err, m.setExecuted(""), m.rotateBinlog(), m.passMidCall("SetBack")); err != nil {
		return err
	}
	return m.setExecuted(set)
}

// Persisted is what mysqld-auto.cnf says of the variables that close a server.
func (m *fakeMysqld) Persisted() (mysql.Persisted, error) {
	_, err := os.Stat(filepath.Join(m.h.liveDir, "mysqld-auto.cnf"))
	if err != nil {
		return mysql.Persisted{"offline_mode": nil}, nil
	}
	return mysql.Persisted{"offline_mode": new("ON")}, nil
}

// CloseToWriters: no server of the model is open but by a statement.
func (m *fakeMysqld) CloseToWriters() error {
	if !m.access.ReadOnly {
		return errors.New("a statement has opened it")
	}
	return nil
}

func (m *fakeMysqld) StartClosed() error {
	if m.h.diskIsFull {
		return errors.New("no space left on device")
	}
	return os.WriteFile(filepath.Join(m.h.liveDir, "mysqld-auto.cnf"), []byte(`{"offline_mode": {"Value": "ON"}}`), 0o640)
}

func (m *fakeMysqld) ResetSource() error {
	m.source, m.access.ReceiverRunning, m.applierStarted = nil, false, false
	return m.saveSource()
}

func (m *fakeMysqld) Follow(source mysql.SourceConfig) error {
	if !m.access.ReadOnly {
		return errWritable
	}
	if m.h.diskIsFull {
		return mysql.ErrStatementTimeout
	}
	if to := m.h.primaryRecord().Node; source.Host != to && m.h.now.Sub(m.h.failoverAt) > time.Second {
		m.h.violationf("it is to follow %s, and the primary is %s", source.Host, to)
	}
	m.source, m.access.ReceiverRunning, m.applierStarted = &source, false, false
	if err := errors.Join(m.saveSource(), m.passMidCall("Follow")); err != nil {
		return err
	}
	return m.StartReplica()
}

// The sidecar's side of them.

func (s serverClient) OffersTLS(context.Context, mysql.SourceConfig) (bool, error) { return false, nil }
func (s serverClient) Variables(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"sync_binlog": "1", "innodb_flush_log_at_trx_commit": "1"}, nil
}
func (s serverClient) UndoBlocker(context.Context, []mysql.ChangedTable) (string, error) {
	return "", nil
}
func (s serverClient) Undo(_ context.Context, _, executed string, changes []rowlog.Change, _ bool) error {
	return call(s.rpcClient, "Undo", executed, rowlog.Statements(changes, 1))
}
func (s serverClient) GTIDsBeforeErrant(_ context.Context, executed, own string, _ rowlog.Position) (string, error) {
	return modeltest.Subtract(executed, own), nil
}
func (s serverClient) ResetGTIDExecuted(_ context.Context, executed, set string) error {
	return call(s.rpcClient, "SetBack", executed, set)
}
func (s serverClient) PersistOfflineLive(_ context.Context, note func(mysql.Persisted) error) error {
	before, err := callFor[mysql.Persisted](s.rpcClient, "Persisted")
	if err == nil {
		err = note(before)
	}
	if err != nil {
		return err
	}
	return call(s.rpcClient, "StartClosed")
}
func (s serverClient) ResetSource(context.Context) error { return call(s.rpcClient, "ResetSource") }
func (s serverClient) ReplicateFrom(_ context.Context, source mysql.SourceConfig) error {
	return call(s.rpcClient, "Follow", source)
}
func (s serverClient) Repoint(context.Context, mysql.SourceConfig, mysql.RepointOptions) error {
	return errors.New("not modelled")
}
func (s serverClient) SetReadOnly(context.Context, bool) error {
	return call(s.rpcClient, "CloseToWriters")
}
func (s serverClient) StopReceiver(context.Context) error   { return errors.New("not modelled") }
func (s serverClient) StopApplier(context.Context) error    { return call(s.rpcClient, "StopApplier") }
func (s serverClient) StopReplica(context.Context) error    { return errors.New("not modelled") }
func (s serverClient) RestartReplica(context.Context) error { return errors.New("not modelled") }
func (s serverClient) Refetch(context.Context, string, func(context.Context) error) error {
	return errors.New("not modelled")
}

func newRemediator(p *rpcClient, o *preflight.Options, owner *threads.Owner) *replication.Remediator {
	return &replication.Remediator{Server: serverClient{p}, Peers: o.Peers, WithCredentials: o.WithPassword, Threads: owner, Logger: o.Logger,
		Primary: func() string { return clusterClient{p}.View().PrimaryElsewhere() }, RestoreClientAccess: o.RestoreClientAccess, Promoting: func(string) bool { return false },
		AddHiddenErrant: o.AddHiddenErrant,
		Source: func(ctx context.Context, primary *model.PeerState) (mysql.SourceConfig, error) {
			return o.NextSource(ctx, serverClient{p}.Observe(ctx), primary, clusterClient{p}.View())
		}}
}

// threadHoldTimeout is how long a sidecar keeps running to end its holds on the replication threads.
const threadHoldTimeout = partitionDuration + time.Minute

// holdsThreads reports whether a source change or a start of the threads is still to be completed.
func (p *rpcClient) holdsThreads() bool {
	return p.remediator.Threads.Holders() != state.ThreadHolders{}
}

// rejoin is one try of the watchdog's to have this node follow the primary.
func (p *rpcClient) rejoin() error {
	ctx := context.Background()
	view, group := clusterClient{p}.View(), leasesClient{rpcClient: p}.State()
	looks := state.Inputs{Current: serverClient{p}.Observe(ctx), View: view, Cluster: group.ClusterRecord(view.Self), Limits: state.Limits{MaxReportAge: testPolicy.MaxReportAge, AutoRepoint: true}}
	is, _ := state.Assess(state.Memory{}, looks, time.Now())
	primary := is.Escalation.RepointTo
	if primary == "" {
		return nil
	}
	wish := policy.RebuildRequest{Rejoin: true}
	facts := p.healer.GatherFacts(ctx, view, wish)
	in := policy.Input{View: clusterClient{p}.View(), Lease: leasesClient{rpcClient: p}.State(), Policy: testPolicy, Facts: &facts, RebuildRequest: wish, State: is}
	d := policy.Decide(in, time.Now())
	var err error
	switch {
	case !d.WouldAct:
		fmt.Fprintf(os.Stderr, "refused: %+v\n", model.Failing(d.Guards))
		return nil
	case d.Remedy == state.RemedyRepoint:
		err = p.remediator.ReplicateFrom(ctx, primary)
	default:
		_, err = p.healer.Begin(ctx, watchdog.RebuildPlan{Trigger: state.TriggerAuto, By: "resilver", Cause: is.Cause(), Decision: d, RebuildRequest: wish, Primary: primary})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "not begun:", err)
	}
	p.waitUntilIdle()
	return nil
}

// checkErrantConsistency holds at every call of a former primary: what only it has is in its rows and in its
// set, or in an archive, and both say the same unless they are being set back.
func (h *harness) checkErrantConsistency() {
	s := h.server
	if !h.formerPrimary || s == nil || s.data != oldData {
		return
	}
	has, named := s.rowState() == rowsErrant, modeltest.Subtract(errantGTIDs, s.executed) == ""
	under := false
	if _, err := os.Stat(filepath.Join(h.stateDir, "journal.json")); err == nil {
		under = true
	}
	switch {
	case h.hasErrant && !has && !h.isErrantArchived():
		h.violationf("what only this server had is gone")
	case has != named && s.source != nil:
		h.violationf("it replicates with its own rows: %t, and their transactions: %t", has, named)
	case has != named && !under && !h.promoted:
		h.violationf("its own rows: %t, and their transactions: %t, and nobody sets that right", has, named)
	case named && s.access.ReceiverRunning:
		h.violationf("it replicates beside transactions of its own")
	case h.promoted && (s.uuid != h.atPromotion.uuid || s.rowState() != h.atPromotion.rows || modeltest.Subtract(h.atPromotion.executed, s.executed) != ""):
		h.violationf("a server that was promoted had %+v, and has %s, %s, %s", h.atPromotion, s.uuid, s.rowState(), s.executed)
	}
}

// promotedState is what a server that was promoted keeps.
type promotedState struct{ uuid, rows, executed string }

// checkPromotedIdentity: what a former primary had when it was made the primary again is still there,
// and its next start is that of the same server.
func (h *harness) checkPromotedIdentity() {
	id, err := os.ReadFile(filepath.Join(h.liveDir, "auto.cnf"))
	h.must(err)
	closed, err := h.server.Persisted()
	h.must(err)
	if !strings.Contains(string(id), h.server.uuid) || h.server.uuid == localUUID && closed["offline_mode"] != nil {
		h.violationf("a server that was promoted as %s will start as %s, closed: %t", h.server.uuid, id, closed["offline_mode"] != nil)
	}
}

// isErrantArchived says that an archive has what only this server had, whole.
func (h *harness) isErrantArchived() bool {
	list, err := filepath.Glob(filepath.Join(h.liveDir+".resilver", datadir.NameOld, "*.archive", archive.ManifestName))
	h.must(err)
	for _, file := range list {
		var m archive.Manifest
		there, err := statedir.Load(file, &m)
		if err != nil || !there || modeltest.Subtract(errantGTIDs, m.GTIDs) != "" {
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

// replicatesFromPrimary says that a former primary follows the present one.
func (h *harness) replicatesFromPrimary() bool {
	s := h.server
	return s != nil && s.source != nil && s.access.ReceiverRunning && s.source.Host == h.primaryRecord().Node
}

// TestServerStaysOfflineIfItCannotReplicateAfterFlashback: a rewound server that does not come to replicate stays closed, and it is known
// who has closed it.
func TestServerStaysOfflineIfItCannotReplicateAfterFlashback(t *testing.T) {
	testtier.Integration(t)
	h := newHarness(t, t.TempDir(), flatLayout)
	t.Cleanup(func() { h.close() })
	h.makeFormerPrimary("rewind")
	h.initialData, h.sourceUnreachable = h.server.data, true
	h.runSidecar("rewind")
	live, err := datadir.RefOf(h.liveDir)
	h.must(err)
	note, err := mysqld.ReadOfflineMarker(h.stateDir, live)
	if err != nil || note == nil || !h.server.access.OfflineMode || note.Persisted["offline_mode"] != nil || len(h.violations) > 0 {
		t.Errorf("closed: %t, noted as %+v, %v, %q\n%s", h.server.access.OfflineMode, note, err, h.violations, h.output.String())
	}
}

// BinlogClosedCleanly is asked of encrypted logs alone.
func (serverClient) BinlogClosedCleanly(context.Context, string) (bool, error) {
	return false, errors.ErrUnsupported
}
