package crash

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/archive"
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

// A former primary is read-only and has no source. For order rewind it has also written two errant rows. rowsFile
// records whether it still has them.
const (
	errantGTIDs = localUUID + ":17-18"
	rowsInSync  = "shared"
	rowsErrant  = "its own"
)

// isRejoinOrder reports whether an order is for a former primary.
func isRejoinOrder(order string) bool { return order == "follow" || order == "rewind" }

// makeFormerPrimary restarts the server as a former primary, with real binary logs and without a source. For order
// rewind, the server then writes the errant transactions.
func (h *harness) makeFormerPrimary(order string) {
	h.must(h.server.shutDown())
	h.must(os.Remove(filepath.Join(h.liveDir, "source")))
	h.must(os.Remove(filepath.Join(h.logDir, "binlog.000001")))
	h.must(os.Remove(filepath.Join(h.logDir, "binlog.index")))
	h.must(h.setRowState(rowsInSync))

	log := binlogWriter{dir: h.logDir}
	h.must(log.rotate(oldGTIDs, h.now, h.ownerUID))

	h.formerPrimary = true
	h.hasErrant = order == "rewind"
	h.startMysqld()
	if !h.hasErrant {
		return
	}

	events, err := errantEvents()
	h.must(err)
	log.number++ // the start has rotated the log
	h.must(log.write(h.now, events...))
	h.must(h.server.setExecuted(modeltest.Union(oldGTIDs, errantGTIDs)))
	h.must(h.setRowState(rowsErrant))

	h.must(rowlog.Read(context.Background(), nil, rowlog.Position{File: log.path()}, func(t *rowlog.Transaction) (bool, error) {
		h.errantStatements = append(h.errantStatements, rowlog.Statements(t.Changes, 1)...)
		return true, nil
	}))
}

// isDetachedFormerPrimary reports whether the server is a former primary that is down or has no source.
func (h *harness) isDetachedFormerPrimary() bool {
	return h.formerPrimary && (h.server == nil || h.server.source == nil)
}

// rotateBinlog starts a new binary log, as mysqld does at every start.
func (m *fakeMysqld) rotateBinlog() error {
	log := binlogWriter{dir: m.h.logDir}
	files, err := filepath.Glob(filepath.Join(m.h.logDir, "binlog.0*"))
	log.number = len(files)
	return errors.Join(err, log.rotate(m.executed, m.h.now, m.h.ownerUID))
}

// passMidCall is an injection point between two statements of one call. It returns mysql.ErrDown if the sidecar or
// mysqld was killed there.
func (m *fakeMysqld) passMidCall(what string) error {
	m.h.passInjectionPoint("amid " + what)
	if m.h.sidecarKilled || m.h.server != m {
		return mysql.ErrDown
	}
	return nil
}

// requireDetachedAt checks the precondition of a flashback: the server is read-only, has no source, and has executed
// exactly the given GTID set.
func (m *fakeMysqld) requireDetachedAt(executed string) error {
	switch {
	case !m.access.ReadOnly:
		return errWritable
	case m.source != nil || m.executed != executed:
		return mysql.ErrWrongPosition
	}
	return nil
}

// The following methods serve the flashback and the repointing of a former primary.

// Undo rolls back the errant rows. changes must be exactly the statements that the former primary wrote.
func (m *fakeMysqld) Undo(executed string, changes []string) error {
	if err := m.requireDetachedAt(executed); err != nil {
		return err
	}
	if len(changes) == 0 || !slices.Equal(changes, m.h.errantStatements) {
		m.h.violationf("the rows that are rolled back are not the errant ones: %q", changes)
	}

	if m.h.diskIsFull {
		return errors.New("the table is full")
	}
	return m.h.setRowState(rowsInSync)
}

// SetBack resets the binary logs, and changes the executed GTID set from executed to set. The set is empty at the
// injection point between the two statements.
func (m *fakeMysqld) SetBack(executed, set string) error {
	if err := m.requireDetachedAt(executed); err != nil {
		return err
	}
	if m.h.diskIsFull {
		return mysql.ErrStatementTimeout
	}

	files, err := filepath.Glob(filepath.Join(m.h.logDir, "binlog.*"))
	for _, file := range files {
		err = errors.Join(err, os.Remove(file))
	}
	err = errors.Join(err, m.setExecuted(""))
	err = errors.Join(err, m.rotateBinlog())
	err = errors.Join(err, m.passMidCall("SetBack"))
	if err != nil {
		return err
	}
	return m.setExecuted(set)
}

// Persisted returns the offline_mode that mysqld-auto.cnf sets.
func (m *fakeMysqld) Persisted() (mysql.Persisted, error) {
	_, err := os.Stat(filepath.Join(m.h.liveDir, "mysqld-auto.cnf"))
	if err != nil {
		return mysql.Persisted{"offline_mode": nil}, nil
	}
	return mysql.Persisted{"offline_mode": new("ON")}, nil
}

// CloseToWriters fails if the server is writable. A simulated server starts read-only, so only a statement can have
// made it writable.
func (m *fakeMysqld) CloseToWriters() error {
	if !m.access.ReadOnly {
		return errors.New("a statement has opened it")
	}
	return nil
}

// StartClosed configures the server to start in offline_mode.
func (m *fakeMysqld) StartClosed() error {
	if m.h.diskIsFull {
		return errors.New("no space left on device")
	}
	return persistOfflineMode(m.h.liveDir)
}

// ResetSource stops replication and removes the source.
func (m *fakeMysqld) ResetSource() error {
	m.source = nil
	m.access.ReceiverRunning = false
	m.applierStarted = false
	return m.saveSource()
}

// Follow sets the source and starts replication, with an injection point in between. source must be the primary,
// unless a failover has only just happened.
func (m *fakeMysqld) Follow(source mysql.SourceConfig) error {
	if !m.access.ReadOnly {
		return errWritable
	}
	if m.h.diskIsFull {
		return mysql.ErrStatementTimeout
	}

	primary := m.h.primaryRecord().Node
	if source.Host != primary && m.h.now.Sub(m.h.failoverAt) > time.Second {
		m.h.violationf("the server is pointed to %s, but the primary is %s", source.Host, primary)
	}

	m.source = &source
	m.access.ReceiverRunning = false
	m.applierStarted = false
	if err := errors.Join(m.saveSource(), m.passMidCall("Follow")); err != nil {
		return err
	}
	return m.StartReplica()
}

// The following methods are the sidecar's side of those calls.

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

func (s serverClient) PersistOfflineModeLive(_ context.Context, savePrevious func(mysql.Persisted) error) error {
	before, err := callFor[mysql.Persisted](s.rpcClient, "Persisted")
	if err != nil {
		return err
	}
	if err := savePrevious(before); err != nil {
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

func (s serverClient) StopReceiver(context.Context) error { return call(s.rpcClient, "StopReceiver") }

func (s serverClient) StopApplier(context.Context) error { return call(s.rpcClient, "StopApplier") }

func (s serverClient) StopReplica(context.Context) error { return errors.New("not modelled") }

func (s serverClient) IsStoppingThreads(context.Context) (bool, error) { return false, nil }

func (s serverClient) RestartReplica(context.Context) error { return errors.New("not modelled") }

func (s serverClient) RefetchRelayLogs(context.Context, string, func(context.Context) error) error {
	return errors.New("not modelled")
}

func (s serverClient) SetSourcePassword(context.Context, mysql.SourceConfig) error {
	return errors.New("not modelled")
}

func (s serverClient) SetSemiSyncReplica(context.Context, bool) error {
	return errors.New("not modelled")
}

func (s serverClient) DisableSemiSyncReplica(context.Context) error {
	return errors.New("not modelled")
}

// newReconciler returns the real reconciler, which points a former primary to its new source. The model has no role
// changes, so the reconciler only has work while it holds the threads.
func newReconciler(client *rpcClient, opts *preflight.Options) *replication.Reconciler {
	server := serverClient{client}
	o := replicationtest.Options(server, opts.StateDir)
	o.Node, o.Logger, o.Rejoiner, o.PeerState = opts.Node, opts.Logger, opts, opts.Peers.State
	o.View = clusterClient{client}.View
	o.Primary = func() *state.PrimaryRecord { return o.View().Primary }
	o.Standing = func(*state.Observation) replication.Standing {
		rebuild := client.healer.Progress()
		return replication.Standing{Rebuilding: rebuild.ChangesServer(), OutOfService: rebuild.OutOfService()}
	}
	o.LastObservation = func() state.Observation {
		if !client.holdsThreads() || client.healer.Running() != nil {
			return state.Observation{}
		}
		return server.Observe(context.Background())
	}
	return replication.New(o)
}

// threadHoldTimeout is how long a sidecar keeps running to end its holds on the replication threads.
const threadHoldTimeout = partitionDuration + time.Minute

// holdsThreads reports whether a source change or a start of the threads is still to be completed.
func (p *rpcClient) holdsThreads() bool {
	return p.replication.Holders() != state.ThreadHolders{}
}

// rejoin makes one attempt, as the watchdog loop would, to make this node a replica of the primary.
func (p *rpcClient) rejoin() error {
	ctx := context.Background()
	cluster := clusterClient{p}
	leases := leasesClient{rpcClient: p}

	view := cluster.View()
	consensus := leases.State()
	assessed, _ := state.Assess(state.Memory{}, state.Inputs{
		Current: serverClient{p}.Observe(ctx),
		View:    view,
		Cluster: consensus.ClusterRecord(view.Self),
		Limits:  state.Limits{MaxReportAge: testPolicy.MaxReportAge, AutoRepoint: true},
	}, time.Now())
	primary := assessed.Escalation.RepointTo
	if primary == "" {
		return nil
	}

	request := policy.RebuildRequest{Rejoin: true}
	facts := p.healer.GatherFacts(ctx, view, request)
	decision := policy.Decide(policy.Input{
		View:           cluster.View(),
		Lease:          leases.State(),
		Policy:         testPolicy,
		Facts:          &facts,
		RebuildRequest: request,
		State:          assessed,
	}, time.Now())
	if !decision.WouldAct {
		fmt.Fprintf(os.Stderr, "refused: %+v\n", model.Failing(decision.Guards))
		return nil
	}

	var err error
	if decision.Remedy == state.RemedyRepoint {
		err = p.replication.ReplicateFrom(ctx, primary)
	} else {
		_, err = p.healer.Begin(ctx, watchdog.RebuildPlan{
			By:             "resilver",
			Cause:          assessed.Cause(),
			Decision:       decision,
			RebuildRequest: request,
			Primary:        primary,
		})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "not begun:", err)
	}

	p.waitUntilIdle()
	return nil
}

// checkErrantConsistency runs before every call while a former primary runs on its old data. The errant transactions
// must be on the server or in an archive. The rows and the executed GTID set must agree about them, except during a
// flashback.
func (h *harness) checkErrantConsistency() {
	server := h.server
	if !h.formerPrimary || server == nil || server.data != oldData {
		return
	}

	hasRows := server.rowState() == rowsErrant
	hasGTIDs := modeltest.Subtract(errantGTIDs, server.executed) == ""
	inProgress := h.hasStateFile("journal.json")

	switch {
	case h.hasErrant && !hasRows && !h.isErrantArchived():
		h.violationf("the errant rows are gone, and are not archived")
	case hasRows != hasGTIDs && server.source != nil:
		h.violationf("the server has a source, with errant rows: %t, errant GTIDs: %t", hasRows, hasGTIDs)
	case hasRows != hasGTIDs && !inProgress && !h.promoted:
		h.violationf("no flashback is in progress, with errant rows: %t, errant GTIDs: %t", hasRows, hasGTIDs)
	case hasGTIDs && server.access.ReceiverRunning:
		h.violationf("the server replicates although it has errant transactions")
	case h.promoted && !h.atPromotion.isKeptBy(server):
		h.violationf("a server that was promoted had %+v, and has %s, %s, %s",
			h.atPromotion, server.uuid, server.rowState(), server.executed)
	}
}

// promotedState is what a former primary had when it was promoted again, and must not lose.
type promotedState struct {
	uuid     string
	rows     string
	executed string
}

// isKeptBy reports whether the server has the same server_uuid and rows, and at least the same transactions.
func (p *promotedState) isKeptBy(server *fakeMysqld) bool {
	return server.uuid == p.uuid && server.rowState() == p.rows && modeltest.Subtract(p.executed, server.executed) == ""
}

// checkPromotedIdentity checks that a former primary that was promoted again will restart with the same server_uuid.
// If that is still its original one, it must not restart in offline_mode.
func (h *harness) checkPromotedIdentity() {
	autoCnf, err := os.ReadFile(filepath.Join(h.liveDir, "auto.cnf"))
	h.must(err)
	persisted, err := h.server.Persisted()
	h.must(err)

	startsOffline := persisted["offline_mode"] != nil
	if !strings.Contains(string(autoCnf), h.server.uuid) || h.server.uuid == localUUID && startsOffline {
		h.violationf("a server that was promoted as %s will start as %s, offline: %t", h.server.uuid, autoCnf, startsOffline)
	}
}

// isErrantArchived reports whether a complete archive contains the errant transactions.
func (h *harness) isErrantArchived() bool {
	paths, err := filepath.Glob(filepath.Join(h.liveDir+".resilver", datadir.NameOld, "*.archive", archive.ManifestName))
	h.must(err)

	for _, path := range paths {
		var manifest archive.Manifest
		found, err := statedir.Load(path, &manifest)
		if err != nil || !found || modeltest.Subtract(errantGTIDs, manifest.GTIDs) != "" {
			continue
		}

		isIncomplete := func(f archive.File) bool {
			info, err := os.Stat(filepath.Join(filepath.Dir(path), f.Name))
			return err != nil || info.Size() != f.Bytes
		}
		if !slices.ContainsFunc(manifest.Files, isIncomplete) {
			return true
		}
	}
	return false
}

// replicatesFromPrimary reports whether the server's receiver runs, with the current primary as its source.
func (h *harness) replicatesFromPrimary() bool {
	s := h.server
	return s != nil && s.source != nil && s.access.ReceiverRunning && s.source.Host == h.primaryRecord().Node
}

// TestServerStaysOfflineIfItCannotReplicateAfterFlashback also checks that a marker records that resilver took the
// server offline.
func TestServerStaysOfflineIfItCannotReplicateAfterFlashback(t *testing.T) {
	testtier.Integration(t)
	h := newHarness(t, t.TempDir(), flatLayout)
	t.Cleanup(h.close)
	h.makeFormerPrimary("rewind")
	h.initialData = h.server.data
	h.sourceUnreachable = true

	h.runSidecar("rewind")

	live, err := datadir.RefOf(h.liveDir)
	h.must(err)
	marker, err := mysqld.ReadOfflineMarker(h.stateDir, live)
	if err != nil || marker == nil || !h.server.access.OfflineMode || marker.Persisted["offline_mode"] != nil || len(h.violations) > 0 {
		t.Errorf("offline: %t, marker %+v, %v, %q\n%s", h.server.access.OfflineMode, marker, err, h.violations, h.output.String())
	}
}

// ReadBinlog is needed only for encrypted binary logs.
func (serverClient) ReadBinlog(context.Context, string, int64) (io.ReadCloser, error) {
	return nil, errors.ErrUnsupported
}

// BinlogClosedCleanly is needed only for encrypted binary logs.
func (serverClient) BinlogClosedCleanly(context.Context, string) (bool, error) {
	return false, errors.ErrUnsupported
}
