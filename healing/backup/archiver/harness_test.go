package archiver

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testCluster has three archivers on a directory store. Their servers are only binary logs, which the test writes.
type testCluster struct {
	t       *testing.T
	mariaDB bool
	cfg     config.Backup
	raft    model.ConsensusState
	nodes   []*testNode
}

type testNode struct {
	*testCluster
	*Archiver
	id       int
	name     string
	dir      string
	files    []string
	executed gtidset.Set
	down     bool
	readOnly bool
	keyStore string

	staleRecord *state.PrimaryRecord // what its sidecar still takes for the primary record
	isolated    bool                 // its sidecar reaches no quorum, but has not noticed

	startedAt       time.Time
	skipsReplicated bool // log_replica_updates is off
	unlogged        gtidset.Set
}

// onEngines runs a test in fake time, on a cluster whose first timeline has just begun.
func onEngines(t *testing.T, test func(t *testing.T, c *testCluster, db1, db2, db3 *testNode)) {
	onEach(t, []string{"mysql", "mariadb"}, test)
}

func onMariaDB(t *testing.T, test func(t *testing.T, c *testCluster, db1, db2, db3 *testNode)) {
	onEach(t, []string{"mariadb"}, test)
}

func onEach(t *testing.T, engines []string, test func(t *testing.T, c *testCluster, db1, db2, db3 *testNode)) {
	t.Parallel()
	for _, engine := range engines {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := &testCluster{t: t, mariaDB: engine == "mariadb"}
				c.cfg = config.Backup{Store: t.TempDir(), ArchiveBinlogs: true, ArchiveInterval: time.Minute}
				c.raft = model.ConsensusState{ClusterID: "c1", Quorum: true, Members: []string{"db1", "db2", "db3"}}
				for i, name := range c.raft.Members {
					c.nodes = append(c.nodes, c.newNode(i+1, name))
				}
				c.promote(c.nodes[0])
				c.nodes[0].commit(c.nodes[1], c.nodes[2])
				c.run(5 * time.Second)
				test(t, c, c.nodes[0], c.nodes[1], c.nodes[2])
			})
		})
	}
}

func (c *testCluster) newNode(id int, name string) *testNode {
	n := &testNode{testCluster: c, id: id, name: name, dir: c.t.TempDir(), startedAt: time.Now().Add(-time.Hour)}
	n.rotate()
	n.restartSidecar()
	return n
}

func (n *testNode) restartSidecar() {
	n.Archiver = New(Options{
		Node:    n.name,
		Cluster: "orders",
		Config:  func() config.Backup { return n.cfg },
		Server:  n,
		Logs: func() (binlog.Logs, error) {
			return binlog.Logs{Datadir: n.dir, Basename: "bin", Index: "bin.index"}, nil
		},
		Unlogged:  func() string { return "" },
		MaySupply: func() bool { return true },
		PeerState: func(ctx context.Context, name string) (model.PeerState, error) {
			return model.PeerState{Observation: n.nodes[slices.Index(n.raft.Members, name)].Observe(ctx)}, nil
		},
		State: func() model.ConsensusState {
			cluster := n.raft
			if n.staleRecord != nil {
				cluster.Primary = n.staleRecord
			}
			return cluster
		},
		ReadBarrier: func(context.Context) error {
			if n.isolated {
				return model.ErrNoQuorum
			}
			n.staleRecord = nil
			return nil
		},
		Evidence: func() model.BackupEvidence { return model.BackupEvidenceOf(n.raft, state.View{}) },
		Update: func(_ context.Context, update model.BackupUpdate) error {
			if update.Archive != nil && n.raft.Primary.Node != n.name {
				return errors.New("only the primary reports on the binary log archive")
			}
			n.raft.Backups = n.raft.Backups.WithUpdate(n.name, update, time.Now())
			return nil
		},
		Logger: slog.New(slog.DiscardHandler),

		EncryptingPeers: func() []string { return nil },
	})
}

func (n *testNode) Observe(context.Context) state.Observation {
	if n.down {
		return state.Observation{}
	}
	return state.Observation{
		Reachable: true, ServerUUID: n.name, ServerID: uint32(n.id), ReadOnly: n.readOnly, SuperReadOnly: n.readOnly,
		Executed: n.executed.String(), Purged: n.unlogged.String(), LogBin: true, LogUpdates: !n.skipsReplicated, StartedAt: n.startedAt,
	}
}

func (n *testNode) ExecutedGTIDs(context.Context) (string, error) { return n.executed.String(), nil }
func (n *testNode) KeyStore(context.Context) (string, error)      { return n.keyStore, nil }
func (n *testNode) RotateBinlog(context.Context) error            { n.rotate(); return nil }

// promote records the node as the primary, with all others as its semi-sync replicas.
func (c *testCluster) promote(n *testNode) {
	semiSync := &state.ManagedSemiSync{Mode: state.SemiSyncAuto, WaitFor: 1, Guaranteed: 1}
	for _, other := range c.nodes {
		if other != n {
			semiSync.Put(state.Acknowledger{Node: other.name})
		}
	}
	c.raft.Primary = &state.PrimaryRecord{Node: n.name, ServerUUID: n.name, Since: state.StampOf(time.Now()), PromotedGTIDs: n.executed.String(), SemiSync: semiSync}
}

// run lets the archivers of the running nodes work for a while.
func (c *testCluster) run(duration time.Duration) {
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(time.Second) {
		for _, n := range c.nodes {
			if !n.down {
				n.takeSample(c.t.Context())
				n.tick(c.t.Context(), time.Now())
			}
		}
	}
}

func (c *testCluster) uuid(id int) string { return fmt.Sprintf("00000000-0000-0000-0000-%012d", id) }

// commit writes the node's next transaction into its log and those of the replicas, and returns its GTID.
func (n *testNode) commit(replicas ...*testNode) string {
	last, _ := n.executed.LastInDomain(0)
	gtid := fmt.Sprintf("0-%d-%d", n.id, last+1)
	if !n.mariaDB {
		for interval := range gtidset.Intervals(n.executed.String()) {
			if interval.Source.UUID() == n.uuid(n.id) {
				last = interval.Last
			}
		}
		gtid = fmt.Sprintf("%s:%d", n.uuid(n.id), last+1)
	}

	n.apply(gtid)
	for _, replica := range replicas {
		if !replica.skipsReplicated {
			replica.apply(gtid)
			continue
		}
		set, err := gtidset.Parse(gtid)
		must(n.t, err)
		replica.executed, replica.unlogged = replica.executed.Union(set), replica.unlogged.Union(set)
	}
	return gtid
}

// apply logs a transaction of one statement.
func (n *testNode) apply(gtids ...string) {
	for _, gtid := range gtids {
		source, number, err := gtidset.Cut(gtid)
		must(n.t, err)

		var serverID uint32
		if n.mariaDB {
			const standalone = 1
			var domain uint32
			_, _ = fmt.Sscanf(gtid, "%d-%d", &domain, &serverID)
			n.logEvent(rowlog.MariaDBGTIDEvent, serverID, binary.LittleEndian.AppendUint64(nil, number), binary.LittleEndian.AppendUint32(nil, domain), []byte{standalone})
		} else {
			commitTime := binary.LittleEndian.AppendUint64(nil, uint64(time.Now().UnixMicro()))
			n.logEvent(rowlog.GTIDEvent, 0, []byte{0}, uuidBytes(source.UUID()), binary.LittleEndian.AppendUint64(nil, number), make([]byte, 17), commitTime)
		}
		n.logEvent(rowlog.QueryEvent, serverID, make([]byte, 14), []byte("DROP TABLE t"))

		set, err := gtidset.Parse(gtid)
		must(n.t, err)
		n.executed = n.executed.Union(set)
	}
}

func uuidBytes(uuid string) (id []byte) {
	_, _ = fmt.Sscanf(strings.ReplaceAll(uuid, "-", ""), "%x", &id)
	return id
}

func (n *testNode) currentLog() string { return filepath.Join(n.dir, n.files[len(n.files)-1]) }

func (n *testNode) logEvent(kind byte, serverID uint32, parts ...[]byte) {
	log, err := os.ReadFile(n.currentLog())
	must(n.t, err)
	body := slices.Concat(parts...)
	length := uint32(rowlog.HeaderSize + len(body))

	header := append(binary.LittleEndian.AppendUint32(nil, uint32(time.Now().Unix())), kind)
	for _, field := range []uint32{serverID, length, uint32(len(log)) + length} {
		header = binary.LittleEndian.AppendUint32(header, field)
	}
	must(n.t, os.WriteFile(n.currentLog(), slices.Concat(log, header, []byte{0, 0}, body), 0o600))
	must(n.t, os.Chtimes(n.currentLog(), time.Time{}, time.Now())) // the fake time
}

// rotate begins a new log, which lists what precedes it.
func (n *testNode) rotate() {
	number := 0
	if len(n.files) > 0 {
		_, _ = fmt.Sscanf(n.files[len(n.files)-1], "bin.%d", &number)
	}
	n.files = append(n.files, fmt.Sprintf("bin.%06d", number+1))
	must(n.t, os.WriteFile(n.currentLog(), []byte(rowlog.Magic), 0o600))
	must(n.t, os.WriteFile(filepath.Join(n.dir, "bin.index"), []byte(strings.Join(n.files, "\n")), 0o600))
	n.logEvent(rowlog.FormatEvent, 0, make([]byte, 80))

	le := binary.LittleEndian
	if n.mariaDB {
		list := le.AppendUint32(nil, uint32(len(n.executed.MariaDB())))
		for _, gtid := range n.executed.MariaDB() {
			list = le.AppendUint64(le.AppendUint32(le.AppendUint32(list, gtid.Domain), gtid.ServerID), gtid.Sequence)
		}
		n.logEvent(rowlog.GTIDListEvent, 0, list)
		return
	}

	intervals := slices.Collect(gtidset.Intervals(n.executed.String()))
	set := le.AppendUint64(nil, uint64(len(intervals)))
	for _, interval := range intervals {
		set = append(set, uuidBytes(interval.Source.UUID())...)
		set = le.AppendUint64(le.AppendUint64(le.AppendUint64(set, 1), interval.First), interval.Last+1)
	}
	n.logEvent(rowlog.PreviousGTIDsEvent, 0, set)
}

// resetLogs replaces all logs with an empty one, as a rebuild does. The server then has the given transactions.
func (n *testNode) resetLogs(executed gtidset.Set) {
	for _, name := range n.files {
		must(n.t, os.Remove(filepath.Join(n.dir, name)))
	}
	n.files, n.executed = nil, executed
	n.rotate()
}

// purge deletes all logs but a new one.
func (n *testNode) purge() {
	n.rotate()
	for _, name := range n.files[:len(n.files)-1] {
		must(n.t, os.Remove(filepath.Join(n.dir, name)))
	}
	n.files = n.files[len(n.files)-1:]
	n.rotate()
}

func (c *testCluster) report() model.BinlogArchive { return *c.raft.Backups.Archive }

func (c *testCluster) timelines() []*backup.Timeline {
	repo, err := backup.Open(c.cfg)
	must(c.t, err)
	timelines, err := repo.Timelines(c.t.Context())
	must(c.t, err)
	return timelines
}

// requireArchive checks that there are so many timelines, and that the last one has exactly these transactions. It returns
// their commit times.
func (c *testCluster) requireArchive(timelines int, want ...string) (committed []time.Time) {
	c.t.Helper()
	all := c.timelines()
	if len(all) != timelines || c.report().Timeline != timelines {
		c.t.Fatalf("%d timelines, want %d: %+v, %+v", len(all), timelines, c.report(), c.report().Gap)
	}

	var got []string
	last := all[len(all)-1]
	for number := 1; number <= last.Last.Number; number++ {
		s, err := last.Segment(c.t.Context(), number)
		must(c.t, err)
		first := len(got)
		err = last.Read(c.t.Context(), s, func(log io.Reader) error {
			return binlog.Filter(io.Discard, log, func(gtid gtidset.GTID) bool {
				committed = append(committed, s.CommitTime(len(got)-first))
				got = append(got, gtid.String())
				return false
			})
		})
		if len(got)-first != s.Transactions {
			err = errors.Join(err, fmt.Errorf("segment %d claims %d transactions", s.Number, s.Transactions))
		}
		must(c.t, err)
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("the archive has %v, want %v: %+v", got, want, c.report())
	}
	return committed
}

func (c *testCluster) requireGap(text string) {
	c.t.Helper()
	if report := c.report(); report.Gap == nil || !strings.Contains(report.Gap.Reason, text) || report.BackupWanted.Before(report.Gap.Time.Time) {
		c.t.Fatalf("want a gap with %q, and a request for a backup: %+v, %+v", text, report, report.Gap)
	}
}

// takeBackup stores a backup with the node's transactions, and records it in Raft.
func (n *testNode) takeBackup(store string) {
	repo, err := backup.Open(config.Backup{Store: store})
	must(n.t, err)
	b, err := repo.Save(n.t.Context(), n.dir, backup.Manifest{ID: fmt.Sprint("b", time.Now().Unix()), ClusterID: "c1", Executed: n.executed.String()}, nil)
	must(n.t, err)
	n.raft.Backups.Newest = &model.StoredBackup{ID: b.ID, Node: n.name, Taken: b.Taken}
	n.raft.Backups.Served = b.Taken
}
