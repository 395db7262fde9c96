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

// LoadResult counts the writes of a [Load].
type LoadResult struct {
	Acknowledged int64 // rows whose commit the primary confirmed
	Failed       int64 // attempts that failed or got no response
	LastError    string
}

// Load writes at a steady rate to the current primary until it is stopped or its context is cancelled. It records each
// acknowledged row in the lab's directory, so that CheckData can look for it.
type Load struct {
	file    *os.File // the list of acknowledged rows; its lock keeps a second load from starting
	cancel  context.CancelFunc
	done    chan struct{}
	writes  ledger.Ledger
	connect func(context.Context) (*sql.Conn, error)
	conn    *sql.Conn // nil if the next write must connect first
	runErr  error     // set before done is closed

	mu            sync.Mutex
	measuredUntil time.Time // the last acknowledgement that LongestGap has seen
}

// StartLoad starts a load that writes rate rows per second to the primary. Only one load can run in a lab at a time.
func (c *Cluster) StartLoad(ctx context.Context, rate int) (*Load, error) {
	return c.startLoad(ctx, rate, c.connectToPrimary)
}

// connectToPrimary opens a connection to the writable server. It checks read_only again on that connection, because on
// MariaDB the lab's account could also write to a read-only server.
func (c *Cluster) connectToPrimary(ctx context.Context) (*sql.Conn, error) {
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := primary.db.Conn(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}

	var writable bool
	err = conn.QueryRowContext(ctx, "SELECT NOT @@global.read_only").Scan(&writable)
	if err != nil || !writable {
		return nil, errors.Join(errors.New(primary.Name+" is read-only"), err, conn.Close())
	}
	return conn, nil
}

// WriteRepeatedly runs a statement on the current primary, rate times per second, until ctx is cancelled. It records nothing, and
// reconnects after an error without repeating the failed write.
func (c *Cluster) WriteRepeatedly(ctx context.Context, rate int, statement string) {
	ticker := time.NewTicker(time.Second / time.Duration(rate))
	defer ticker.Stop()

	for ctx.Err() == nil {
		if conn, err := c.connectToPrimary(ctx); err == nil {
			for execAll(ctx, conn, statement) == nil {
				<-ticker.C
			}
			_ = conn.Close() // it may be broken already
		}
		<-ticker.C
	}
}

// clientAccount is the account of the lab's clients. It has privileges only on the lab's tables.
const clientAccount = "lab_client"

// createClientAccount creates the clients' account on the primary unless it exists, and returns its password.
func (c *Cluster) createClientAccount(ctx context.Context) (password string, err error) {
	password, err = c.readPassword(replicationPasswordFile)
	if err != nil {
		return "", err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return "", err
	}

	return password, primary.ExecSQL(ctx,
		fmt.Sprintf("CREATE USER IF NOT EXISTS %s IDENTIFIED BY '%s'", clientAccount, password),
		"GRANT SELECT, INSERT, UPDATE ON lab.* TO "+clientAccount)
}

// clientConfig returns a driver configuration that connects from the clients' host with their account. The caller sets
// the address.
func (c *Cluster) clientConfig(password string) *mysql.Config {
	conf := mysql.NewConfig()
	conf.User = clientAccount
	conf.Passwd = password
	conf.Net = "tcp"
	conf.Timeout = time.Second
	conf.DialFunc = c.dial
	conf.Logger = &mysql.NopLogger{}
	return conf
}

// StartClientLoad is like StartLoad, but writes as an ordinary client that does not know which node is the primary. It
// tries the addresses, which may be those of the servers or of a load balancer, in turn until one accepts its writes.
func (c *Cluster) StartClientLoad(ctx context.Context, rate int, addresses ...string) (*Load, error) {
	password, err := c.createClientAccount(ctx)
	if err != nil {
		return nil, err
	}

	attempt := 0
	conf := c.clientConfig(password)
	_ = conf.Apply(mysql.BeforeConnect(func(_ context.Context, next *mysql.Config) error {
		next.Addr = addresses[attempt%len(addresses)]
		attempt++
		return nil
	}))
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare a client: %w", err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(0)

	load, err := c.startLoad(ctx, rate, db.Conn)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	go func() {
		<-load.done
		_ = db.Close()
	}()
	return load, nil
}

// Addresses returns the SQL addresses of all servers, as host:port.
func (c *Cluster) Addresses() (all []string) {
	for _, n := range c.Nodes {
		all = append(all, fmt.Sprintf("%s:%d", n.Address, n.Port))
	}
	return all
}

// startLoad starts a load that gets its connections from connect. It fails if another load is running in this lab.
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
	firstID, err := c.nextWriteID(ctx)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}

	ctx, cancel := context.WithCancel(ctx)
	load := &Load{
		file:    file,
		cancel:  cancel,
		done:    make(chan struct{}),
		connect: connect,
	}
	load.writes.StartAt(firstID)
	go func() {
		defer close(load.done)
		load.runErr = load.run(ctx, time.Second/time.Duration(rate))
	}()
	return load, nil
}

// nextWriteID returns the id after the highest one in lab.writes on the primary.
func (c *Cluster) nextWriteID(ctx context.Context) (id uint64, err error) {
	primary, err := c.Primary(ctx)
	if err != nil {
		return 0, err
	}

	text, err := primary.QueryValue(ctx, "SELECT COALESCE(MAX(id), 0) + 1 FROM lab.writes")
	if err != nil {
		return 0, err
	}
	if _, err := fmt.Sscan(text, &id); err != nil {
		return 0, fmt.Errorf("read the last row of the load: %w", err)
	}
	return id, nil
}

// Progress returns the counts of the load's writes so far.
func (l *Load) Progress() LoadResult {
	totals := l.writes.Totals()
	result := LoadResult{Acknowledged: int64(totals.Acknowledged), Failed: int64(totals.Errors)}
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
		return now.Acknowledged > before+1, now.LastError // one row may have been in flight before the call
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

// Done returns a channel that is closed when the load has stopped.
func (l *Load) Done() <-chan struct{} { return l.done }

// Stop stops the load and waits for its last write. It returns an error only if the load itself has failed, not for
// refused writes.
func (l *Load) Stop() (LoadResult, error) {
	l.cancel()
	<-l.done
	return l.Progress(), l.runErr
}

// run writes one row per interval until ctx is cancelled, and then closes the load's connection and file.
func (l *Load) run(ctx context.Context, interval time.Duration) (err error) {
	defer func() {
		l.disconnect()
		err = errors.Join(err, l.file.Close())
	}()

	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		if err := l.write(ctx); err != nil {
			return err
		}
	}
}

// write inserts one row and updates an old one. It returns an error only if it cannot save an acknowledged row for
// CheckData. Errors that Stop causes are not recorded.
func (l *Load) write(ctx context.Context) error {
	timeoutCtx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()

	if l.conn == nil {
		conn, err := l.connect(timeoutCtx)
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
	err := execAll(timeoutCtx, l.conn,
		"BEGIN",
		fmt.Sprintf("INSERT INTO lab.writes (id, sum, body) VALUES (%d, %d, '%s')", write.ID, write.Checksum, body),
		// Multiplying by a large prime spreads consecutive updates across the table.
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
