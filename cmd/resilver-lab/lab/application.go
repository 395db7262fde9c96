package lab

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/ledger"
)

const (
	// applicationConnections is the size of the application's connection pool.
	applicationConnections = 8
	// applicationPause separates a connection's transactions.
	applicationPause = 20 * time.Millisecond
	// applicationRetryPause follows an error.
	applicationRetryPause = 50 * time.Millisecond
	// applicationTimeout is the socket timeout, which is what frees a connection to a host that has vanished.
	applicationTimeout = 5 * time.Second
)

// Application writes short transactions through one address, such as a proxy or a virtual IP. It repeats nothing,
// and records every error. All ways to connect are measured with it, so that their figures are comparable.
type Application struct {
	ledger.Ledger // Session is the index of the connection, and Node is unknown

	cancel  context.CancelFunc
	running sync.WaitGroup
}

// applicationFirstRow keeps the application's rows apart from those of [Clients].
const applicationFirstRow = 1 << 40

// EnsureClientAccount creates the account of the lab's clients if necessary, for a proxy that must know it.
func (c *Cluster) EnsureClientAccount(ctx context.Context) (user, password string, err error) {
	password, err = c.createClientAccount(ctx)
	return clientAccount, password, err
}

// StartApplication starts an application that inserts into lab.writes through address.
func (c *Cluster) StartApplication(ctx context.Context, address string) (*Application, error) {
	password, err := c.createClientAccount(ctx)
	if err != nil {
		return nil, err
	}
	next, err := c.nextWriteID(ctx)
	if err != nil {
		return nil, err
	}

	conf := c.clientConfig(password)
	conf.Addr = address
	conf.Timeout = applicationTimeout
	conf.ReadTimeout = applicationTimeout
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare the application: %w", err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(0)

	ctx, cancel := context.WithCancel(ctx)
	app := &Application{cancel: cancel}
	app.StartAt(next + applicationFirstRow)
	for index := range uint64(applicationConnections) {
		app.running.Go(func() {
			for Sleep(ctx, applicationRetryPause) == nil {
				app.writeUntilError(ctx, db, index)
			}
		})
	}
	context.AfterFunc(ctx, func() { _ = db.Close() }) // its connections may be broken already
	return app, nil
}

// writeUntilError writes over one connection until the first error. Errors that Stop causes are not recorded.
func (a *Application) writeUntilError(ctx context.Context, db *sql.DB, index uint64) {
	conn, err := db.Conn(ctx)
	if err != nil {
		if ctx.Err() == nil {
			a.RecordLoginFailure(index, err)
		}
		return
	}
	defer func() { _ = conn.Close() }() // it may be broken already

	for Sleep(ctx, applicationPause) == nil {
		write := a.Begin()
		write.Session = index
		err := execAll(ctx, conn,
			"BEGIN",
			fmt.Sprintf("INSERT INTO lab.writes (id, sum, body) VALUES (%d, 0, 'new')", write.ID),
			fmt.Sprintf("UPDATE lab.writes SET body = 'row %d of the application' WHERE id = %[1]d", write.ID),
			"COMMIT")
		if err != nil && ctx.Err() != nil {
			return
		}

		if a.Record(write, err) != ledger.Acknowledged {
			return
		}
	}
}

// Stop stops the application and waits for it. It may be called twice.
func (a *Application) Stop() {
	a.cancel()
	a.running.Wait()
}

// Impact describes the errors and the write downtime that an event, such as a switchover, caused for an [Application].
type Impact struct {
	Failures []ledger.Failure
	// LongestPause is the longest time that any one connection went without a commit.
	LongestPause time.Duration
}

// Errors counts the failed transactions and the failed logins.
func (i Impact) Errors() (transactions, logins int) {
	for _, failure := range i.Failures {
		if failure.Connecting {
			logins++
		} else {
			transactions++
		}
	}
	return transactions, logins
}

// AwaitRecovery waits until every connection has committed again and a second has passed without an error. It returns
// the impact of what has happened since the given time.
func (a *Application) AwaitRecovery(ctx context.Context, since time.Time, within time.Duration) (Impact, error) {
	called := time.Now()
	var impact Impact
	err := WaitFor(ctx, within, "the application to commit on all connections", func(context.Context) (bool, string) {
		impact = a.impactSince(since)
		quietSince := called
		var last ledger.Failure
		if n := len(impact.Failures); n > 0 {
			last = impact.Failures[n-1]
			if last.At.After(called) {
				quietSince = last.At
			}
		}

		recovered := map[uint64]bool{}
		for _, commit := range a.Commits() {
			if commit.Sent.Sub(quietSince) > time.Second {
				recovered[commit.Session] = true
			}
		}
		return len(recovered) == applicationConnections, fmt.Sprintf("%d connections commit; the last error is: %v", len(recovered), last.Err)
	})
	return a.impactSince(since), err
}

func (a *Application) impactSince(since time.Time) Impact {
	return Impact{Failures: a.Failures(since), LongestPause: a.Commits().LongestSessionGap(since)}
}

// Impacts are the impacts of several events of the same kind.
type Impacts []Impact

// String gives the range of the errors, and the median and maximum of the pauses.
func (all Impacts) String() string {
	if len(all) == 0 {
		return "no events"
	}
	var transactions, logins []int
	var pauses []time.Duration
	for _, impact := range all {
		failed, refused := impact.Errors()
		transactions = append(transactions, failed)
		logins = append(logins, refused)
		pauses = append(pauses, impact.LongestPause)
	}
	slices.Sort(pauses)
	return fmt.Sprintf("%d times: %d to %d failed transactions, %d to %d failed logins, pause %.2f s (median), %.2f s (longest)",
		len(all), slices.Min(transactions), slices.Max(transactions), slices.Min(logins), slices.Max(logins),
		pauses[len(pauses)/2].Seconds(), slices.Max(pauses).Seconds())
}
