package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/service"
)

// quickPace is how often is looked at what is over in a moment.
const quickPace = 5 * time.Millisecond

// restarts is a graceful stop and start of the replica's mysqld, until both
// threads run: the least that any maintenance costs.
func (s *site) restarts(outage, client Figure) measure {
	return measure{"graceful restart", func(ctx context.Context) error {
		return s.timeOutage(ctx, outage, client, s.shutDown, s.boot)
	}}
}

// timeOutage notes how long these steps, and then the replica until both of its
// threads run, take, and how long a client was without an answer.
func (s *site) timeOutage(ctx context.Context, outage, client Figure, steps ...func(context.Context) error) error {
	return s.asClient(ctx, client, func(ctx context.Context) error {
		began := time.Now()
		if err := inTurn(ctx, steps...); err != nil {
			return err
		}
		err := lab.Poll(ctx, bootDeadline, quickPace, "the replica to replicate", s.replica.Replicating)
		if err == nil {
			s.note(outage, time.Since(began).Seconds())
		}
		return err
	})
}

// shutDown asks mysqld to end and waits until its supervisor has seen it go.
func (s *site) shutDown(ctx context.Context) error {
	if err := s.replica.Signal(lab.Mysqld, syscall.SIGTERM); err != nil {
		return err
	}
	return lab.Poll(ctx, bootDeadline, quickPace, "mysqld to shut down", func(ctx context.Context) (bool, string) {
		status, err := s.supervised().Status(ctx)
		return err == nil && !status.Running, fmt.Sprintf("running %t, %v", status.Running, err)
	})
}

func (s *site) boot(ctx context.Context) error { return s.supervised().Start(ctx) }

func (s *site) supervised() service.Supervised {
	return service.Supervised{Socket: s.replica.SuperviseSocket()}
}

// oldWays rebuilds the replica as Xenon's rebuildme does: stop it, wipe its
// datadir, copy into it, prepare, give it to mysqld, start, reset, attach. The
// copy is the fastest that the engine has: CLONE on MySQL, where a backup tool
// would take longer, the local pipe on MariaDB.
func (s *site) oldWays() measure {
	return measure{"rebuild the old way", func(ctx context.Context) error {
		return s.timeOutage(ctx, outageOld, clientOld, s.shutDown, s.wipe, s.copyInto, s.boot, s.reattach)
	}}
}

func (s *site) wipe(context.Context) error { return os.RemoveAll(s.replica.Datadir) }

// copyInto makes the datadir anew. CLONE wants to make its directory itself,
// as mysqld's user, so the copy is made in the area and moved, which takes no
// time; the primary's mysqld is its hands, because the replica's is down.
func (s *site) copyInto(ctx context.Context) error {
	dir := filepath.Join(s.area, "old")
	take := s.pipe
	if s.Engine == lab.MySQL {
		take = func(ctx context.Context, dir string) error {
			return s.clone(ctx, func(ctx context.Context, statement string) error { return s.primary.SQL(ctx, statement) }, dir, "NO SSL")
		}
	}
	if err := take(ctx, dir); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	if s.Engine == lab.MariaDB {
		if err := s.asServer(ctx, s.c.Tool("mariadb-backup"), "--no-defaults", "--prepare", "--target-dir="+dir); err != nil {
			return err
		}
	}
	if err := s.c.Own(dir); err != nil {
		return err
	}
	return os.Rename(dir, s.replica.Datadir)
}

// reattach waits for the server and makes it a replica again.
func (s *site) reattach(ctx context.Context) error {
	err := lab.Poll(ctx, bootDeadline, quickPace, "mysqld to answer", func(ctx context.Context) (bool, string) {
		_, err := s.replica.Value(ctx, "SELECT 1")
		return err == nil, fmt.Sprint(err)
	})
	if err != nil {
		return err
	}
	statements := []string{"STOP REPLICA", "RESET REPLICA ALL"}
	if s.Engine == lab.MariaDB {
		position, err := copiedPosition(s.replica.Datadir)
		if err != nil {
			return err
		}
		statements = append(statements, "RESET MASTER", "SET GLOBAL gtid_slave_pos='"+position+"'")
	}
	if err := s.replica.SQL(ctx, statements...); err != nil {
		return err
	}
	return s.replica.Attach(ctx, s.primary)
}

// copiedPosition is the GTID position that mariadb-backup wrote beside a copy.
func copiedPosition(dir string) (string, error) {
	name := filepath.Join(dir, "xtrabackup_binlog_info")
	text, err := os.ReadFile(name)
	if err != nil {
		return "", fmt.Errorf("read the copy's position: %w", err)
	}
	fields := strings.Fields(string(text)) // file, offset, position
	if len(fields) != 3 {
		return "", fmt.Errorf("read the copy's position: %s holds %q", name, text)
	}
	return fields[2], nil
}
