package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"
)

const (
	// clientPause separates a client's commits, so that the clients leave the servers some CPU.
	clientPause = 100 * time.Millisecond
	// clientRetryPause comes before a client tries the next node.
	clientRetryPause = 100 * time.Millisecond
	// clientCommitTimeout outlasts a failover: a client that gives up early cannot see a false OK.
	clientCommitTimeout = 30 * time.Second
	// Every roamingShare-th client moves on after roamingCommits, and so finds a second writable server.
	roamingShare   = 4
	roamingCommits = 10
)

// Commit is one row whose INSERT a server acknowledged.
type Commit struct {
	ID           uint64
	Node         string
	Session      uint64 // one connection; a client reconnects after every error
	Sent         time.Time
	Acknowledged time.Time
}

// Clients are concurrent writers with an ordinary account. They know nothing of roles: each tries
// the nodes in turn until one takes its writes.
type Clients struct {
	cancel   context.CancelFunc
	running  sync.WaitGroup
	rows     atomic.Uint64
	sessions atomic.Uint64
	hurried  atomic.Bool
	stopped  atomic.Bool
	writing  sync.RWMutex // shared by the running inserts; see Suspend

	mu      sync.Mutex
	commits Commits
}

// StartClients creates the account and starts count clients, which insert into lab.writes.
func (c *Cluster) StartClients(ctx context.Context, count int) (*Clients, error) {
	password, err := c.createClientAccount(ctx)
	if err != nil {
		return nil, err
	}
	first, err := c.nextWrite(ctx)
	if err != nil {
		return nil, err
	}

	var servers []clientServer
	for i, address := range c.Addresses() {
		conf := c.clientConfig(password)
		conf.Addr = address
		connector, err := mysql.NewConnector(conf)
		if err != nil {
			return nil, fmt.Errorf("prepare a client: %w", err)
		}
		db := sql.OpenDB(connector)
		db.SetMaxIdleConns(0)
		servers = append(servers, clientServer{c.Nodes[i].Name, db})
	}

	ctx, cancel := context.WithCancel(ctx)
	clients := &Clients{cancel: cancel}
	clients.rows.Store(first)
	for i := range count {
		clients.running.Go(func() { clients.run(ctx, servers, i) })
	}
	for _, server := range servers {
		clients.running.Go(func() { clients.standBy(ctx, server, &c.hangInjected) })
	}
	context.AfterFunc(ctx, func() {
		for _, s := range servers {
			_ = s.db.Close() // its connections may be broken already
		}
	})
	return clients, nil
}

// OpenAsClient returns a pool of connections to one node, with the clients' account and from their network.
func (c *Cluster) OpenAsClient(ctx context.Context, n *Node) (*sql.DB, error) {
	password, err := c.createClientAccount(ctx)
	if err != nil {
		return nil, err
	}
	conf := c.clientConfig(password)
	conf.Addr = net.JoinHostPort(n.Address, strconv.Itoa(n.Port))
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare a client: %w", err)
	}
	return sql.OpenDB(connector), nil
}

type clientServer struct {
	node string
	db   *sql.DB
}

func (c *Clients) run(ctx context.Context, servers []clientServer, index int) {
	roams := index%roamingShare == roamingShare-1
	for turn := index; Pause(ctx, clientRetryPause) == nil; turn++ {
		c.session(ctx, servers[turn%len(servers)], roams)
	}
}

// standBy is an extra client for one server, which starts writing once connections may hang.
// The other clients then wait up to clientCommitTimeout on the old primary, which would count as
// write downtime although a new primary is available.
func (c *Clients) standBy(ctx context.Context, server clientServer, needed *atomic.Bool) {
	for Pause(ctx, clientRetryPause) == nil {
		if needed.Load() {
			c.session(ctx, server, true)
		}
	}
}

// session writes to one server until the first error.
func (c *Clients) session(ctx context.Context, server clientServer, roams bool) {
	connecting, cancel := context.WithTimeout(ctx, 2*time.Second)
	conn, err := server.db.Conn(connecting)
	cancel()
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }() // it may be broken already

	session := c.sessions.Add(1)
	for n := 0; !roams || n < roamingCommits; n++ {
		c.writing.RLock()
		commit := Commit{ID: c.rows.Add(1), Node: server.node, Session: session, Sent: time.Now()}
		err := insertRow(ctx, conn, commit.ID)
		c.writing.RUnlock()
		if err != nil {
			return
		}
		c.mu.Lock()
		commit.Acknowledged = time.Now()
		c.commits = append(c.commits, commit)
		c.mu.Unlock()

		if !c.hurried.Load() && Pause(ctx, clientPause) != nil {
			return
		}
	}
}

func insertRow(ctx context.Context, conn *sql.Conn, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, clientCommitTimeout)
	defer cancel()
	return runAll(ctx, conn, fmt.Sprintf("INSERT INTO lab.writes (id, sum, body) VALUES (%d, 0, 'row %[1]d of a client')", id))
}

// Hurry has the clients write without a pause, so that their commits form groups; false ends that.
func (c *Clients) Hurry(on bool) { c.hurried.Store(on) }

// Suspend waits for the running inserts, and lets no other begin while do runs.
func (c *Clients) Suspend(do func()) {
	c.writing.Lock()
	defer c.writing.Unlock()
	do()
}

// Stop ends all clients and waits for them. It may be called twice.
func (c *Clients) Stop() {
	c.stopped.Store(true)
	c.cancel()
	c.running.Wait()
}

// Stopped reports whether Stop has been called.
func (c *Clients) Stopped() bool { return c.stopped.Load() }

// Commits returns what has been acknowledged so far.
func (c *Clients) Commits() Commits {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.commits)
}

// Commits are in the order of their acknowledgement.
type Commits []Commit

// LongestGap is the longest time without an acknowledgement that ended after since.
func (all Commits) LongestGap(since time.Time) (longest time.Duration) {
	for i := 1; i < len(all); i++ {
		if all[i].Acknowledged.After(since) {
			longest = max(longest, all[i].Acknowledged.Sub(all[i-1].Acknowledged))
		}
	}
	return longest
}

// MissingOn returns the commits whose rows a node lacks.
func (all Commits) MissingOn(ctx context.Context, n *Node) (Commits, error) {
	rows, err := n.Rows(ctx, "SELECT id FROM lab.writes")
	if err != nil {
		return nil, err
	}
	present := make(map[string]bool, len(rows))
	for _, row := range rows {
		present[row["id"]] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(c Commit) bool { return present[strconv.FormatUint(c.ID, 10)] }), nil
}

// acknowledgementDelay is how late a client on a busy machine may notice an acknowledgement.
const acknowledgementDelay = time.Second

// OneWriter returns an error if two servers acknowledged writes at the same time: one server ran a
// whole commit between two acknowledgements that another gave to one session.
func (all Commits) OneWriter() error {
	first, last := map[uint64]int{}, map[uint64]int{}
	for i, c := range all {
		if _, seen := first[c.Session]; !seen {
			first[c.Session] = i
		}
		last[c.Session] = i
	}

	for session, i := range first {
		begin, end := all[i], all[last[session]]
		for _, other := range all[i:last[session]] {
			before := other.Acknowledged.Before(end.Sent) || end.Acknowledged.Sub(other.Acknowledged) > acknowledgementDelay
			if other.Node != begin.Node && other.Sent.After(begin.Acknowledged) && before {
				return errors.New(begin.Node + " and " + other.Node + " both acknowledged writes at " + other.Acknowledged.UTC().Format(time.RFC3339Nano))
			}
		}
	}
	return nil
}
