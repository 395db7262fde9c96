package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
)

// Deadlines of one thing that is measured.
const (
	cloneTimeout = 15 * time.Minute
	healTimeout  = 20 * time.Minute
	bootTimeout  = 2 * time.Minute
)

const (
	// fastPollInterval is how often is looked at what is over in a moment.
	fastPollInterval = 5 * time.Millisecond
	// slowPollInterval is how often a sidecar is asked during a rebuild: often enough to see
	// each step end, seldom enough to cost it nothing.
	slowPollInterval = 100 * time.Millisecond
)

// readerAccount is an ordinary account that may read the lab's tables. On MySQL it may also be
// cloned by, which lets it past nothing that keeps clients out.
const readerAccount = "bench_reader"

// testbed is a lab that is measured: db2 is rebuilt, from db3 unless said
// otherwise.
type testbed struct {
	*bench
	cluster        *lab.Cluster
	sizeMB         int // of rows on each node
	primary        *lab.Node
	replica        *lab.Node
	donor          *lab.Node
	workDir        string // belongs to mysqld's user, on the file system of the datadirs
	readerPassword string
}

// withLab runs f on a new lab of that size, and looks afterwards whether all
// nodes are equal: figures of a cluster that lost something mean nothing.
func (b *bench) withLab(ctx context.Context, dataMB int, f func(*testbed, context.Context) error) (err error) {
	dir, err := lab.NewDir("bench")
	if err != nil {
		return err
	}
	release, err := lab.Tether(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }() // removes the lab
	nodes := 3
	if b.twoNodes {
		nodes = 2
	}
	b.logf("starting %d %s servers with %d MB each, no clone rate limit", nodes, b.Engine, dataMB)
	set := maps.Clone(commonSidecarSettings)
	maps.Copy(set, b.part.sidecarSettings)
	c, err := lab.Up(ctx, lab.Options{Dir: dir, Nodes: nodes, Engine: b.Engine, Server: b.Server, Binary: b.Binary, DataMB: dataMB, PoolMB: b.PoolMB, Out: io.Discard, Set: set, Mysqld: b.serverOptions})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	s, err := b.newTestbed(ctx, c, dataMB)
	if err != nil {
		return err
	}
	err = f(s, ctx)
	if err == nil {
		err = s.checkDataMatches(ctx)
	}
	if err != nil && ctx.Err() == nil {
		s.printLogs()
	}
	return err
}

// printLogs prints the last log lines of every node, because the lab is removed after a failure too.
func (s *testbed) printLogs() {
	for _, n := range s.cluster.Nodes {
		s.logf("last log lines of %s (%d MB):\n%s", n.Name, s.sizeMB, n.RecentLogs())
	}
}

// commonSidecarSettings are what a bench's sidecars have otherwise than a lab's.
var commonSidecarSettings = map[string]string{
	"log.level":         "info", // the default
	"lease.ttl":         "2m",   // the default, by which raft's heartbeats go
	"donor.max_rate":    `""`,   // the default: no limit
	"policy.broken_for": "2s",
	"policy.cooldown":   "1s",
	"quarantine.keep":   "1s",
}

// newTestbed makes the account and the table that clients need, and notes what the run is of.
func (b *bench) newTestbed(ctx context.Context, c *lab.Cluster, mb int) (*testbed, error) {
	s := &testbed{bench: b, cluster: c, sizeMB: mb, primary: c.Node(1), replica: c.Node(2), donor: c.Node(1), readerPassword: rand.Text()}
	if !b.twoNodes {
		s.donor = c.Node(3)
	}
	var err error
	if s.workDir, err = c.Area("bench"); err != nil {
		return nil, err
	}
	if b.result.Server == "" {
		b.result.Server = c.Version()
		if b.result.Machine, err = describeMachine(c.Dir); err != nil {
			return nil, err
		}
		version, _, _, err := s.replica.Resilver(ctx, "version")
		if err != nil {
			return nil, err
		}
		b.result.Resilver = strings.TrimSpace(version)
	}
	statements := []string{
		fmt.Sprintf("CREATE USER '%s'@'%%' IDENTIFIED BY '%s'", readerAccount, s.readerPassword),
		fmt.Sprintf("GRANT SELECT ON lab.* TO '%s'@'%%'", readerAccount),
		"CREATE TABLE lab.commits (id BIGINT UNSIGNED NOT NULL PRIMARY KEY AUTO_INCREMENT, at VARCHAR(40) NOT NULL)",
	}
	if b.Engine == lab.MySQL {
		statements = append(statements, fmt.Sprintf("GRANT BACKUP_ADMIN ON *.* TO '%s'@'%%'", readerAccount))
	}
	if err := s.primary.SQL(ctx, statements...); err != nil {
		return nil, err
	}
	if err := s.waitForCatchUp(ctx, s.replica, s.donor); err != nil || b.Engine != lab.MySQL {
		return s, err
	}
	return s, s.createScratchTemplate(ctx)
}

// sqlOnPrimary is the running of statements at the primary.
func (s *testbed) sqlOnPrimary(statements ...string) action {
	return func(ctx context.Context) error { return s.primary.SQL(ctx, statements...) }
}

// waitUntilSettled lets what was measured before not weigh on what comes next: every
// node has caught up, the sidecars agree, and nothing is left to be written.
func (s *testbed) waitUntilSettled(ctx context.Context) error {
	if err := s.waitForCatchUp(ctx, s.replica, s.donor); err != nil {
		return err
	}
	if err := s.cluster.WaitAgreed(ctx, bootTimeout); err != nil {
		return err
	}
	unix.Sync()
	return nil
}

// waitForReplication waits until both threads of the replica run.
func (s *testbed) waitForReplication(deadline time.Duration) action {
	return func(ctx context.Context) error {
		return lab.Poll(ctx, deadline, fastPollInterval, s.replica.Name+" to replicate", s.replica.Replicating)
	}
}

// waitForCatchUp waits until these nodes have what the primary has now.
func (s *testbed) waitForCatchUp(ctx context.Context, nodes ...*lab.Node) error {
	gtids, err := s.primary.Executed(ctx)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if err := n.WaitExecuted(ctx, gtids, 5*time.Minute); err != nil {
			return err
		}
	}
	return nil
}

// checkDataMatches wants every node to have the same rows.
func (s *testbed) checkDataMatches(ctx context.Context) error {
	result, err := s.cluster.Check(ctx, 5*time.Minute)
	if err != nil {
		return err
	}
	s.logf("%s", result)
	if !result.OK() {
		return errors.New("data differs between the nodes")
	}
	return nil
}

// sumStatusVariables is what a server says of itself, the sum of all that is named so.
func (s *testbed) sumStatusVariables(ctx context.Context, n *lab.Node, like string) (float64, error) {
	schema := "performance_schema.global_status"
	if s.Engine == lab.MariaDB {
		schema = "information_schema.GLOBAL_STATUS"
	}
	return queryNumber(ctx, n, "SELECT SUM(VARIABLE_VALUE) FROM "+schema+" WHERE VARIABLE_NAME LIKE ?", like)
}

// queryNumber asks a server for one.
func queryNumber(ctx context.Context, n *lab.Node, query string, args ...any) (float64, error) {
	text, err := n.Value(ctx, query, args...)
	if err != nil {
		return 0, err
	}
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return 0, fmt.Errorf("read a number from %s: %w", n.Name, err)
	}
	return value, nil
}
