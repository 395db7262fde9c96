package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/ledger"
)

// ledgerFile returns the path of the file that lists the acknowledged rows of all loads of this lab.
func (c *Cluster) ledgerFile() string { return filepath.Join(c.Dir, "acknowledged") }

// writeTimeout bounds one transaction of the load.
const writeTimeout = 10 * time.Second

// LoadResult is what a load did.
type LoadResult struct {
	Acknowledged int64 // rows whose commit the primary confirmed
	Refused      int64 // tries that ended in an error, or without an answer
	LastError    string
}

// Load writes steadily to whichever node is the primary until it is stopped
// or its context ends. Each row whose commit was confirmed is remembered in
// the lab's directory, for Check.
type Load struct {
	file    *os.File
	cancel  context.CancelFunc
	done    chan struct{}
	writes  ledger.Ledger
	connect func(context.Context) (*sql.Conn, error)
	conn    *sql.Conn // nil: to be opened
	runErr  error     // set before done is closed

	mu            sync.Mutex
	measuredUntil time.Time // the last acknowledgement that LongestGap has seen
}

// StartLoad begins to write rate rows a second. Only one load runs in a lab.
func (c *Cluster) StartLoad(ctx context.Context, rate int) (*Load, error) {
	return c.startLoad(ctx, rate, c.connectToPrimary)
}

// connectToPrimary is a session at the server that accepts writes. On MariaDB the lab's account could write
// at any.
func (c *Cluster) connectToPrimary(ctx context.Context) (*sql.Conn, error) {
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := primary.db.Conn(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	var open bool
	if err := conn.QueryRowContext(ctx, "SELECT NOT @@global.read_only").Scan(&open); err != nil || !open {
		return nil, errors.Join(errors.New(primary.Name+" is read-only"), err, conn.Close())
	}
	return conn, nil
}

// Write has the primary run a statement so often a second, whichever that is, until ctx ends. Nothing
// is remembered, and what fails is left out.
func (c *Cluster) Write(ctx context.Context, rate int, statement string) {
	tick := time.NewTicker(time.Second / time.Duration(rate))
	defer tick.Stop()
	for ; ctx.Err() == nil; <-tick.C {
		conn, err := c.connectToPrimary(ctx)
		if err != nil {
			continue
		}
		for ; execAll(ctx, conn, statement) == nil; <-tick.C {
		}
		_ = conn.Close() // it may be broken already
	}
}

// clientAccount is the account of the lab's clients. It has privileges only on the lab's tables.
const clientAccount = "lab_client"

func (c *Cluster) createClientAccount(ctx context.Context) (password string, err error) {
	password, err = c.readPassword(replicationPasswordFile)
	if err != nil {
		return "", err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return "", err
	}
	return password, primary.SQL(ctx,
		fmt.Sprintf("CREATE USER IF NOT EXISTS %s IDENTIFIED BY '%s'", clientAccount, password),
		"GRANT SELECT, INSERT, UPDATE ON lab.* TO "+clientAccount)
}

// clientConfig connects with that account from the clients' network.
func (c *Cluster) clientConfig(password string) *mysql.Config {
	conf := mysql.NewConfig()
	conf.User, conf.Passwd = clientAccount, password
	conf.Net, conf.Timeout, conf.DialFunc = "tcp", time.Second, c.dial
	conf.Logger = &mysql.NopLogger{}
	return conf
}

// StartClient is StartLoad by an ordinary client: it knows nothing of roles, and tries these addresses,
// a balancer's or those of the servers, in turn until one takes its writes.
func (c *Cluster) StartClient(ctx context.Context, rate int, addresses ...string) (*Load, error) {
	password, err := c.createClientAccount(ctx)
	if err != nil {
		return nil, err
	}
	turn := 0
	conf := c.clientConfig(password)
	_ = conf.Apply(mysql.BeforeConnect(func(_ context.Context, next *mysql.Config) error {
		next.Addr, turn = addresses[turn%len(addresses)], turn+1
		return nil
	}))
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare a client: %w", err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(0)
	l, err := c.startLoad(ctx, rate, db.Conn)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	go func() { <-l.done; _ = db.Close() }()
	return l, nil
}

// Addresses are those of the servers, as host:port.
func (c *Cluster) Addresses() (all []string) {
	for _, n := range c.Nodes {
		all = append(all, fmt.Sprintf("%s:%d", n.Address, n.Port))
	}
	return all
}

func (c *Cluster) startLoad(ctx context.Context, rate int, connect func(context.Context) (*sql.Conn, error)) (*Load, error) {
	if rate < 1 || rate > 5000 {
		return nil, fmt.Errorf("the rate must be 1 to 5000 writes per second, got %d", rate)
	}
	file, err := os.OpenFile(c.ledgerFile(), os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return nil, fmt.Errorf("open the record of acknowledged rows: %w", err)
	}
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("a load is already running in this lab: %w", err), file.Close())
	}
	next, err := c.nextWriteID(ctx)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	ctx, cancel := context.WithCancel(ctx)
	l := &Load{file: file, cancel: cancel, done: make(chan struct{}), connect: connect}
	l.writes.StartAt(next)
	go func() {
		defer close(l.done)
		l.runErr = l.run(ctx, time.Second/time.Duration(rate))
	}()
	return l, nil
}

func (c *Cluster) nextWriteID(ctx context.Context) (next uint64, err error) {
	primary, err := c.Primary(ctx)
	if err != nil {
		return 0, err
	}
	text, err := primary.Value(ctx, "SELECT COALESCE(MAX(id), 0) + 1 FROM lab.writes")
	if err != nil {
		return 0, err
	}
	if _, err := fmt.Sscan(text, &next); err != nil {
		return 0, fmt.Errorf("read the last row of the load: %w", err)
	}
	return next, nil
}

// Progress is what the load has done so far.
func (l *Load) Progress() LoadResult {
	totals := l.writes.Totals()
	result := LoadResult{Acknowledged: int64(totals.Acknowledged), Refused: int64(totals.Errors)}
	if totals.LastError != nil {
		result.LastError = totals.LastError.Error()
	}
	return result
}

// LongestGap waits until new rows are acknowledged. It returns the longest time between two acknowledgements since the
// previous call, which is the write downtime that this client saw.
func (l *Load) LongestGap(ctx context.Context, within time.Duration) (time.Duration, error) {
	before := l.Progress().Acknowledged
	err := Poll(ctx, within, 5*time.Millisecond, "a row to be acknowledged", func(context.Context) (bool, string) {
		now := l.Progress()
		return now.Acknowledged > before+1, now.LastError // one may have been on its way
	})

	l.mu.Lock()
	defer l.mu.Unlock()

	commits := l.writes.Commits()
	longest := commits.LongestGap(l.measuredUntil)
	if len(commits) > 0 {
		l.measuredUntil = commits[len(commits)-1].Acknowledged
	}
	return longest, err
}

// Done is closed when the load has ended.
func (l *Load) Done() <-chan struct{} { return l.done }

// Stop ends the load and waits for its last write. The error is one of the
// load itself: a refused write is none.
func (l *Load) Stop() (LoadResult, error) {
	l.cancel()
	<-l.done
	return l.Progress(), l.runErr
}

func (l *Load) run(ctx context.Context, every time.Duration) (err error) {
	defer func() { l.disconnect(); err = errors.Join(err, l.file.Close()) }()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := l.write(ctx); err != nil {
			return err
		}
	}
}

// write inserts one row and updates an old one. It returns an error only if it cannot save an acknowledged row for
// Check. Errors that Stop causes are not recorded.
func (l *Load) write(ctx context.Context) error {
	bounded, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()

	if l.conn == nil {
		conn, err := l.connect(bounded)
		if err != nil {
			if ctx.Err() == nil {
				l.writes.RecordLoginFailure(0, err)
			}
			return nil
		}
		l.conn = conn
	}

	write := l.writes.Begin()
	body := fmt.Sprintf("row %d of the load, written at %s", write.ID, write.Sent.UTC().Format(time.RFC3339Nano))
	write.Checksum = crc32.ChecksumIEEE([]byte(body))
	err := execAll(bounded, l.conn,
		"BEGIN",
		fmt.Sprintf("INSERT INTO lab.writes (id, sum, body) VALUES (%d, %d, '%s')", write.ID, write.Checksum, body),
		// A large prime's multiples visit the rows far apart from each other.
		fmt.Sprintf("UPDATE lab.bulk SET touched = touched + 1 WHERE id = %d", write.ID*7919%100_000),
		"COMMIT")
	if err != nil && ctx.Err() != nil {
		return nil
	}

	if l.writes.Record(write, err) != ledger.Acknowledged {
		l.disconnect() // the primary may have changed
		return nil
	}
	return ledger.Append(l.file, write)
}

// disconnect closes the load's connection, which rolls back any open transaction.
func (l *Load) disconnect() {
	if l.conn != nil {
		_ = l.conn.Close() // it may be broken already
	}
	l.conn = nil
}
