//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/sys/testport"
)

// TestNoFailedReadsThroughHAProxy checks that HAProxy, with the shipped configuration, removes a broken or healthy
// replica before a rebuild stops it, and adds it again afterwards.
func TestNoFailedReadsThroughHAProxy(t *testing.T) { onEngines(t, noFailedReadsThroughHAProxy) }

func noFailedReadsThroughHAProxy(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s"})
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE USER reader@'%' IDENTIFIED BY 'reads'", "GRANT SELECT ON lab.* TO reader@'%'"))
	stopLoad := startLoad(t, c)
	_, reads := startBalancer(t, c)
	r := readThrough(t, reads)
	db2 := c.Node(2)
	r.awaitNode(db2, time.Minute)

	injectFault(t, c, db2, "row-missing")
	awaitHealed(t, db2, 1)
	r.awaitNode(db2, time.Minute)

	must(t, lab.WaitFor(t.Context(), time.Minute, "a donor that has caught up", func(context.Context) (bool, string) {
		code, said := runResilver(t, db2, "rebuild", "--override", "cooldown")
		return code == 0, said
	}))
	awaitHealed(t, db2, 2)
	r.awaitNode(db2, time.Minute)
	stopLoad()
	if failed := r.stop(); len(failed) > 0 {
		t.Errorf("%d of %d reads failed, the first: %s", len(failed), r.reads, failed[0])
	}
	t.Logf("%d reads, none failed: %v", r.reads, r.by)
	checkCandidateEndpoint(t, c)
}

// checkCandidateEndpoint checks that a replica counts as a candidate for promotion only while it has the binary logs
// that another replica needs.
func checkCandidateEndpoint(t *testing.T, c *lab.Cluster) {
	t.Helper()
	db2, db3 := c.Node(2), c.Node(3)
	awaitHealthCheck(t, db2, "/candidate", 200, `"reason":null`)
	awaitHealthCheck(t, c.Node(1), "/candidate", 503, "not a replica")
	must(t, db3.ExecSQL(t.Context(), "STOP REPLICA"))
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE TABLE lab.later (id INT PRIMARY KEY)"))
	executed, err := c.Node(1).ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, db2.WaitExecuted(t.Context(), executed, time.Minute))
	must(t, lab.WaitFor(t.Context(), time.Minute, "db2 to purge its binary logs", func(ctx context.Context) (bool, string) {
		if err := db2.ExecSQL(ctx, "FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE '2037-01-01'"); err != nil {
			return false, err.Error()
		}
		logs, err := db2.QueryRows(ctx, "SHOW BINARY LOGS")
		return len(logs) == 1, fmt.Sprint(len(logs), err) // MariaDB keeps some until InnoDB has written all
	}))
	awaitHealthCheck(t, db2, "/candidate", 503, "db2 has purged binary logs that db3 needs")
	awaitHealthCheck(t, db2, "/replica", 200, `"reason":null`)
	awaitHealthCheck(t, db3, "/replica", 503, "replication is not running: stopped")
}

// awaitHealthCheck waits until a node's HTTP route returns this status code and text.
func awaitHealthCheck(t *testing.T, n *lab.Node, path string, code int, words string) {
	t.Helper()
	// The node may have a network of its own, in which alone its address means this node.
	dial := func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = n.InNetworkNamespace(func() error {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})
		return conn, err
	}
	client := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	must(t, lab.WaitFor(t.Context(), 30*time.Second, n.Name+path+" to say "+words, func(ctx context.Context) (bool, string) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.HTTPAddress()+path, nil)
		if err != nil {
			return false, err.Error()
		}
		resp, err := client.Do(req)
		if err != nil {
			return false, err.Error()
		}
		defer resp.Body.Close() //nolint:errcheck // it was read
		body, err := io.ReadAll(resp.Body)
		return err == nil && resp.StatusCode == code && strings.Contains(string(body), words), resp.Status + string(body)
	}))
}

// startBalancer runs HAProxy with deploy/haproxy for a cluster, and returns its addresses for writes and reads.
func startBalancer(t *testing.T, c *lab.Cluster) (writes, reads string) {
	t.Helper()
	writes, reads = testport.Address(t), testport.Address(t)
	places := []string{"127.0.0.1:3306", writes, "127.0.0.1:3307", reads}
	for i, n := range c.Nodes {
		places = append(places, fmt.Sprintf("10.0.0.%d:3306", 11+i), fmt.Sprintf("%s:%d", n.Address, n.Port))
	}
	runBalancer(t, places, nil)
	return writes, reads
}

// steadyReader is a client that reads continuously, with a new connection for each read.
type steadyReader struct {
	t    *testing.T
	stop func() (failed []string)

	mu    sync.Mutex
	reads int
	by    map[string]int // reads by server_id
}

func readThrough(t *testing.T, address string) *steadyReader {
	t.Helper()
	conf := mysql.NewConfig()
	conf.User, conf.Passwd, conf.Net, conf.Addr, conf.DBName = "reader", "reads", "tcp", address, "lab"
	conf.Timeout, conf.ReadTimeout = 10*time.Second, 10*time.Second
	connector, err := mysql.NewConnector(conf)
	must(t, err)
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(0)
	r := &steadyReader{t: t, by: map[string]int{}}
	must(t, lab.WaitFor(t.Context(), 20*time.Second, "the balancer to know its servers", func(ctx context.Context) (bool, string) {
		_, err := r.read(ctx, db)
		return err == nil, fmt.Sprint(err)
	}))
	ctx, cancel := context.WithCancel(t.Context())
	var failed []string
	var wg sync.WaitGroup
	wg.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
			if id, err := r.read(context.WithoutCancel(ctx), db); err != nil {
				failed = append(failed, fmt.Sprintf("%s by server %s: %v", time.Now().Format("15:04:05.000"), id, err))
			}
		}
	})
	r.stop = func() []string {
		cancel()
		wg.Wait()
		return failed
	}
	t.Cleanup(func() {
		r.stop()
		_ = db.Close()
	})
	return r
}

func (r *steadyReader) read(ctx context.Context, db *sql.DB) (id string, err error) {
	var rows int
	err = db.QueryRowContext(ctx, "SELECT @@server_id, COUNT(*) FROM bulk WHERE id = 1").Scan(&id, &rows)
	if err == nil && rows != 1 {
		err = fmt.Errorf("found %d rows", rows)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reads++
	if err == nil {
		r.by[id]++
	}
	return id, err
}

// awaitNode waits until the given node answers a new read.
func (r *steadyReader) awaitNode(n *lab.Node, within time.Duration) {
	r.t.Helper()
	id, err := n.QueryValue(r.t.Context(), "SELECT @@server_id")
	must(r.t, err)
	count := func() int { r.mu.Lock(); defer r.mu.Unlock(); return r.by[id] }
	before := count()
	must(r.t, lab.WaitFor(r.t.Context(), within, "reads to reach "+n.Name, func(context.Context) (bool, string) {
		return count() > before, fmt.Sprint(count())
	}))
}
