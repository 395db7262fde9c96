//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/admin"
)

// This file collects what the clients and servers show during an incident, and what each sidecar claims meanwhile.
// claims_rules_test.go compares the two.

const (
	claimInterval = 2 * time.Second
	// claimGrace is how long a claim may contradict the facts. A sidecar trusts another's report for 8 s.
	claimGrace = 13 * time.Second
	// stallThreshold is how long resilver deliberately tolerates a primary that completes no commit.
	stallThreshold = 10 * time.Second
	// defaultPrimaryLease is how long a primary stays writable without a quorum.
	defaultPrimaryLease = 5 * time.Second
)

// serverFacts is what a server has shown to root. It is zero if the server hangs or has no free connection.
type serverFacts struct {
	at          time.Time
	down        bool // nothing listens on its socket
	up          bool
	writable    bool
	semiSync    bool   // commits wait for a replica
	notApplying bool   // it has a source, and the SQL thread is stopped
	replicating bool   // both threads run
	lastRow     uint64 // the highest id that it has of the clients' rows
}

// clusterFacts is the truth against which claims are judged.
type clusterFacts struct {
	servers map[string]serverFacts
	commits ledger.Commits
	writer  string // the node that is acknowledging the clients' commits, or ""
	stalled bool   // the clients try to commit, and cannot
}

// behind returns for how long the node has lacked a row that the writer acknowledged.
func (f *clusterFacts) behind(node string) time.Duration {
	server := f.servers[node]
	for _, commit := range f.commits {
		if server.up && commit.Node == f.writer && commit.ID > server.lastRow {
			return max(0, server.at.Sub(commit.Acknowledged))
		}
	}
	return 0
}

// claims is what one sidecar says.
type claims struct {
	admin.Status
	primaryRoute int // the HTTP status of /primary; 0 if there was no answer
	replicaRoute int
}

// claimChecker fails a test if a sidecar keeps saying something that is not true.
type claimChecker struct {
	// overlapUntil ends the period in which a second fault may have extended the outage of a failover.
	overlapUntil time.Time

	t       *testing.T
	want    outcome
	clients atomic.Pointer[lab.Clients]
	checked atomic.Int64 // statuses that were compared
	// idleUntil is when a case resumed its clients. The time in which they sent nothing is not downtime.
	idleUntil time.Time

	mu         sync.Mutex
	servers    map[string]serverFacts
	writableAt map[string][]time.Time
}

// start checks all sidecars until stop is called. Each server and sidecar has its own goroutine, because any may hang.
func (c *claimChecker) start(r *incidentRun, want outcome) (stop func()) {
	c.t = r.t
	c.want = want
	c.servers = map[string]serverFacts{}
	c.writableAt = map[string][]time.Time{}

	ctx, cancel := context.WithCancel(r.ctx)
	var watchers sync.WaitGroup
	for _, n := range r.Nodes {
		watchers.Go(func() { c.watchServer(ctx, n) })
	}
	for _, n := range r.Members() {
		watchers.Go(func() { c.watchSidecar(ctx, n) })
	}

	return sync.OnceFunc(func() {
		cancel()
		watchers.Wait()
		if c.checked.Load() == 0 {
			c.t.Error("no status was compared with the facts")
		}
	})
}

func (c *claimChecker) watchServer(ctx context.Context, n *lab.Node) {
	for ; ctx.Err() == nil; _ = lab.Sleep(ctx, claimInterval) {
		facts := readServerFacts(ctx, n)

		c.mu.Lock()
		c.servers[n.Name] = facts
		if facts.writable {
			c.writableAt[n.Name] = append(c.writableAt[n.Name], facts.at)
		}
		c.mu.Unlock()
	}
}

func readServerFacts(ctx context.Context, n *lab.Node) serverFacts {
	facts := serverFacts{at: time.Now(), up: true}
	err := n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		var name, value string
		err := conn.QueryRowContext(ctx, "SHOW GLOBAL STATUS LIKE '"+semiSyncs[n.Engine()].source+"_status'").Scan(&name, &value)
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		facts.semiSync = strings.EqualFold(value, "ON")

		// Some cases add rows of their own, far above the clients' ids.
		const query = "SELECT NOT @@read_only, COALESCE(MAX(id), 0) FROM lab.writes WHERE id < 1000000000"
		return conn.QueryRowContext(ctx, query).Scan(&facts.writable, &facts.lastRow)
	})

	var replica map[string]string
	if err == nil {
		replica, err = n.ReplicaStatus(ctx)
	}
	if err != nil {
		exited := errors.Is(err, syscall.ENOENT) && n.PID(lab.Mysqld) == 0 // the socket file may have been deleted
		return serverFacts{at: facts.at, down: exited || errors.Is(err, syscall.ECONNREFUSED)}
	}

	facts.notApplying = replica["Replica_SQL_Running"] == "No"
	facts.replicating = !facts.notApplying && replica["Replica_IO_Running"] == "Yes"
	return facts
}

func (c *claimChecker) facts() *clusterFacts {
	c.mu.Lock()
	facts := &clusterFacts{servers: maps.Clone(c.servers)}
	c.mu.Unlock()
	maps.DeleteFunc(facts.servers, func(_ string, s serverFacts) bool { return time.Since(s.at) > 2*claimInterval })

	clients := c.clients.Load()
	facts.commits = clients.Commits()
	if len(facts.commits) == 0 || clients.Stopped() {
		return facts
	}

	last := facts.commits[len(facts.commits)-1]
	if time.Since(last.Acknowledged) < noStall {
		facts.writer = last.Node
	} else if time.Since(last.Acknowledged) > stallThreshold {
		facts.stalled = !c.want.tableLocked
	}
	return facts
}

// watchSidecar reports each contradiction that every comparison finds for claimGrace.
func (c *claimChecker) watchSidecar(ctx context.Context, n *lab.Node) {
	since := map[string]time.Time{}
	reported := map[string]bool{}
	for ; ctx.Err() == nil; _ = lab.Sleep(ctx, claimInterval) {
		said, err := readClaims(ctx, n)
		if err != nil { // a sidecar that is down claims nothing
			clear(since)
			continue
		}

		facts := c.facts()
		found := contradictions(&said, facts)
		c.checked.Add(1)
		maps.DeleteFunc(since, func(text string, _ time.Time) bool { return !found[text] })

		for text := range found {
			switch {
			case since[text].IsZero():
				since[text] = time.Now()
			case time.Since(since[text]) > claimGrace && !reported[text]:
				reported[text] = true
				c.t.Errorf("false claim on %s since %s: %s\n%+v\n%+v", n.Name, since[text].UTC().Format(time.TimeOnly), text, said.Verdict, said.Writes)
			}
		}
	}
}

func readClaims(ctx context.Context, n *lab.Node) (claims, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*claimInterval)
	defer cancel()

	route := func(path string) int {
		response, err := httpGet(ctx, n, path)
		if err != nil {
			return 0
		}
		defer response.Body.Close()
		return response.StatusCode
	}

	status, err := n.Status(ctx)
	if err != nil {
		return claims{}, err
	}
	return claims{Status: status, primaryRoute: route("/primary"), replicaRoute: route("/replica")}, nil
}

// checkDowntime compares each failover's recorded downtime with the time from the old primary's last commit until
// the new one was seen to be writable. It must be called after the watchers have stopped.
func (c *claimChecker) checkDowntime(ctx context.Context, primary *lab.Node) {
	const tolerance = 5 * time.Second

	history, err := primary.RebuildHistory(ctx)
	must(c.t, err)
	for _, record := range history {
		if record.Failover == nil {
			continue
		}

		began, ended := c.outageAround(record.Ended.Time, record.Failover.From, record.Node)
		if began.IsZero() || ended.IsZero() { // the case had stopped its clients
			continue
		}
		recorded := time.Duration(*record.OutageSeconds * float64(time.Second))
		seen := ended.Sub(began)
		understated := seen-recorded > tolerance && record.Ended.After(c.overlapUntil)

		// The record counts from the last contact. An isolated primary without semi-sync goes on until its lease ends,
		// but only for clients on its side of the partition, and those commits are lost.
		var isolatedFor time.Duration
		if !record.Failover.Lossless {
			isolatedFor = defaultPrimaryLease
		}

		// If the new primary crashes before its promotion is recorded, the record includes that outage too.
		secondOutage := c.outageBefore(record.Ended.Time, ended)

		if understated || recorded-seen-secondOutage > tolerance+isolatedFor {
			c.t.Errorf("false claim: the failover to %s is recorded with a downtime of %s, but the clients had %s", record.Node, recorded, seen)
		}
	}
}

// outageBefore returns how long the clients had gone without a commit at the time end, counting from since at the earliest.
func (c *claimChecker) outageBefore(end, since time.Time) time.Duration {
	for _, commit := range c.clients.Load().Commits() {
		if commit.Acknowledged.After(since) && commit.Acknowledged.Before(end) {
			since = commit.Acknowledged
		}
	}
	return max(0, end.Sub(since))
}

func (c *claimChecker) outageAround(promoted time.Time, from, to string) (began, ended time.Time) {
	writable := c.writableAt[to]
	for _, commit := range c.clients.Load().Commits() {
		if commit.Node == from && commit.Acknowledged.Before(promoted) {
			began = commit.Acknowledged
		}
		if commit.Node == to {
			writable = append(writable, commit.Acknowledged)
		}
	}

	if began.Before(c.idleUntil) && c.idleUntil.Before(promoted) {
		began = c.idleUntil
	}

	for _, at := range writable {
		if at.After(began) && (ended.IsZero() || at.Before(ended)) {
			ended = at
		}
	}
	return began, ended
}
