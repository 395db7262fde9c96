// Package downtime measures write downtime as clients see it, on servers that the lab has not started itself: those
// under systemd and in containers.
package downtime

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/sys/retry"
)

const (
	// clientsPerServer is the number of clients that try to write to each server. Only those of the primary succeed.
	clientsPerServer = 4
	writeInterval    = 20 * time.Millisecond
	writeTimeout     = 3 * time.Minute

	// noiseAllowance is added to the limit on write downtime. The servers of a test share a few cores, and
	// one that starts or stops delays the commits of the others.
	noiseAllowance = 750 * time.Millisecond
)

// Clients write to whichever server accepts writes, and record which rows were acknowledged and when.
type Clients struct {
	t       *testing.T
	servers map[string]*sql.DB
	writer  *ledger.Writer

	switchoverDowntime time.Duration // the median that Calibrate has measured
}

// Start creates a table and an account that cannot bypass read_only, and starts the clients. runOnPrimary runs SQL
// statements on the primary. address returns a node's current IP address.
func Start(t *testing.T, nodes []string, address func(node string) string, runOnPrimary func(statements string)) *Clients {
	t.Helper()
	password := rand.Text()
	runOnPrimary("CREATE DATABASE downtime; CREATE TABLE downtime.writes (id BIGINT PRIMARY KEY); " +
		"CREATE USER downtime@'%' IDENTIFIED BY '" + password + "'; GRANT SELECT, INSERT ON downtime.* TO downtime@'%'")

	c := &Clients{t: t, servers: map[string]*sql.DB{}}
	var pools []*sql.DB
	for _, node := range nodes {
		db := openPool(t, password, func() string { return address(node) })
		c.servers[node] = db
		for range clientsPerServer {
			pools = append(pools, db)
		}
	}

	insert := func(id uint64) string { return fmt.Sprintf("INSERT INTO downtime.writes VALUES (%d)", id) }
	c.writer = ledger.StartWriter(context.WithoutCancel(t.Context()), writeInterval, insert, pools...)
	t.Cleanup(c.writer.Stop)
	return c
}

// openPool returns a connection pool for the clients of one server. It calls address for each new connection, because
// the server's address may change.
func openPool(t *testing.T, password string, address func() string) *sql.DB {
	t.Helper()
	cfg := mysql.NewConfig()
	cfg.User = "downtime"
	cfg.Passwd = password
	cfg.Timeout = time.Second
	cfg.ReadTimeout = 30 * time.Second
	cfg.Logger = &mysql.NopLogger{}
	cfg.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address(), "3306"))
	}

	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		t.Fatal(err)
	}

	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(clientsPerServer)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func (c *Clients) acknowledgedCount() int { return c.writer.Totals().Acknowledged }

// AwaitWrites waits until 100 more rows are acknowledged.
func (c *Clients) AwaitWrites() {
	c.t.Helper()
	want := c.acknowledgedCount() + 100
	err := retry.Until(c.t.Context(), writeTimeout, writeInterval, func() (bool, error) {
		if c.acknowledgedCount() < want {
			return false, fmt.Errorf("no writes are acknowledged within %s", writeTimeout)
		}
		return true, nil
	})
	if err != nil {
		c.t.Fatal(err)
	}
}

// Measure runs action and returns the write downtime: the longest time without an acknowledged write, from before the
// action until writes succeed again.
func (c *Clients) Measure(action func()) time.Duration {
	c.t.Helper()
	c.AwaitWrites()
	start := time.Now()
	action()
	c.AwaitWrites()

	return c.writer.Commits().LongestGap(start)
}

// Calibrate measures the write downtime of three switchovers. Their median determines the limit for other actions.
func (c *Clients) Calibrate(switchover, waitUntilSettled func()) {
	c.t.Helper()
	var downtimes []time.Duration
	for range 3 {
		downtimes = append(downtimes, c.Measure(switchover).Round(time.Millisecond))
		waitUntilSettled()
	}

	slices.Sort(downtimes)
	c.switchoverDowntime = downtimes[1]
	c.t.Logf("write downtime of resilver switch: %v", downtimes)
}

// ExpectShortDowntime fails the test if action stops writes for longer than two switchovers plus noiseAllowance. Call
// [Clients.Calibrate] first.
func (c *Clients) ExpectShortDowntime(name string, action func()) {
	c.t.Helper()
	got := c.Measure(action).Round(time.Millisecond)
	c.t.Logf("write downtime of %s: %s, %.1f times a switchover", name, got, got.Seconds()/c.switchoverDowntime.Seconds())
	if limit := 2*c.switchoverDowntime + noiseAllowance; got > limit {
		c.t.Errorf("%s stopped writes for %s, want at most %s", name, got, limit)
	}
}

// CheckNoLoss stops the clients, and requires every acknowledged row on every server.
func (c *Clients) CheckNoLoss() {
	c.t.Helper()
	c.writer.Stop()
	for node, db := range c.servers {
		err := retry.Until(c.t.Context(), time.Minute, time.Second, func() (bool, error) {
			err := c.checkRows(db)
			return err == nil, err
		})
		if err != nil {
			c.t.Errorf("%s: %v", node, err)
		}
	}
	c.t.Logf("checked %d acknowledged rows on %d servers", c.acknowledgedCount(), len(c.servers))
}

// checkRows returns an error if a server lacks an acknowledged row.
func (c *Clients) checkRows(db *sql.DB) error {
	rows, err := ledger.QueryRows(c.t.Context(), db, "SELECT id FROM downtime.writes")
	if err != nil {
		return err
	}

	missing := c.writer.Commits().Missing(rows)
	if len(missing) > 0 {
		return fmt.Errorf("%d acknowledged rows are missing, such as %d", len(missing), missing[0].ID)
	}
	return nil
}
