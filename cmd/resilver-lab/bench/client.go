package bench

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
)

// clientWait is how long a client waits for an answer before it tries anew.
const clientWait = 2 * time.Second

// asClient runs f while an ordinary reader of the replica asks for one row again
// and again, over TCP, until it is answered once more afterwards; and notes the
// longest time without an answer. Where no figure is wanted, nobody reads.
func (s *site) asClient(ctx context.Context, figure Figure, f func(context.Context) error) error {
	if figure.Name == "" {
		return f(ctx)
	}
	db, err := s.openTCP(s.replica)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := ask(ctx, db); err != nil {
		return fmt.Errorf("read as a client: %w", err)
	}
	reading, stop := context.WithCancel(ctx)
	defer stop()
	over, longest := make(chan struct{}), make(chan time.Duration, 1)
	go func() { longest <- longestSilence(reading, db, over) }()
	err = f(ctx)
	close(over)
	if err != nil {
		stop()
	}
	defer time.AfterFunc(bootDeadline, stop).Stop()
	silence := <-longest
	if err == nil && reading.Err() != nil {
		err = fmt.Errorf("a client has no answer within %s", bootDeadline)
	}
	if err == nil {
		s.note(figure, silence.Seconds())
	}
	return err
}

// longestSilence reads until a question that was asked after the end is answered.
func longestSilence(ctx context.Context, db *sql.DB, over <-chan struct{}) (longest time.Duration) {
	last := time.Now()
	for lab.Pause(ctx, quickPace) == nil {
		ended := false
		select {
		case <-over:
			ended = true
		default:
		}
		if ask(ctx, db) != nil {
			continue
		}
		longest, last = max(longest, time.Since(last)), time.Now()
		if ended {
			break
		}
	}
	return longest
}

func ask(ctx context.Context, db *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, clientWait)
	defer cancel()
	var n int
	return db.QueryRowContext(ctx, "SELECT COUNT(*) FROM lab.bulk WHERE id = 1").Scan(&n)
}

// openTCP prepares connections of the ordinary account.
func (s *site) openTCP(n *lab.Node) (*sql.DB, error) {
	conf := mysql.NewConfig()
	conf.User, conf.Passwd, conf.Net = reader, s.password, "tcp"
	conf.Addr = net.JoinHostPort(n.Address, strconv.Itoa(n.Port))
	conf.Timeout, conf.AllowNativePasswords = time.Second, true
	conf.Logger = &mysql.NopLogger{} // what it would log comes as an error too
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare a client: %w", err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(1)
	return db, nil
}
