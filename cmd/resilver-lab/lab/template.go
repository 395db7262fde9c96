package lab

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// schema is what every node of a lab begins with, at the same GTID: none.
var schema = []string{
	"CREATE DATABASE lab",
	// The mass of the data, touched by the load row by row.
	"CREATE TABLE lab.bulk (id BIGINT UNSIGNED NOT NULL PRIMARY KEY, touched INT UNSIGNED NOT NULL DEFAULT 0, body VARBINARY(1000) NOT NULL)",
	// What the load writes and remembers.
	"CREATE TABLE lab.writes (id BIGINT UNSIGNED NOT NULL PRIMARY KEY, sum INT UNSIGNED NOT NULL, body VARCHAR(255) NOT NULL)",
	// What the faults write.
	"CREATE TABLE lab.faults (id BIGINT UNSIGNED NOT NULL PRIMARY KEY AUTO_INCREMENT, note VARCHAR(64) NOT NULL)",
}

// RowsPerMB is how many rows of lab.bulk make a megabyte of table space.
const RowsPerMB = 900

const templateDeadline = 10 * time.Minute

// template returns a datadir at rest to copy nodes from: initialised, root
// entering by its operating system user, lab's schema with dataMB megabytes
// in it. It is made once for each server, user and size.
func (s *Server) template(ctx context.Context, id identity, dataMB int) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, templateDeadline)
	defer cancel()
	recipe := sha256.New()
	fmt.Fprint(recipe, s.Version, id, schema, RowsPerMB, redoCapacity, seedOptions("", s, id))
	dir := filepath.Join(s.cache, fmt.Sprintf("template-%s-%x-%dMB", s.Version, recipe.Sum(nil)[:6], dataMB))
	err := withLock(ctx, dir+".lock", func() error {
		if exists(dir) {
			return nil
		}
		work := dir + ".new"
		if err := os.RemoveAll(work); err != nil {
			return fmt.Errorf("remove an incomplete template: %w", err)
		}
		if err := s.makeTemplate(ctx, id, work, dataMB); err != nil {
			return errors.Join(fmt.Errorf("create a template datadir: %w", err), os.RemoveAll(work))
		}
		if err := os.Rename(filepath.Join(work, "data"), dir); err != nil {
			return fmt.Errorf("save the template: %w", err)
		}
		return os.RemoveAll(work)
	})
	return dir, err
}

// makeWorkDir makes the directory that a datadir is made in, and its option file.
func (s *Server) makeWorkDir(id identity, dir string) error {
	if err := id.mkdirOwned(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "my.cnf"), []byte(seedOptions(dir, s, id)), 0o644)
}

// seedOptions is the my.cnf of a template while it is being made: nothing in
// it outlives it, so durability would only cost time.
func seedOptions(dir string, s *Server, id identity) string {
	lines := []string{
		"[mysqld]",
		"datadir=" + filepath.Join(dir, "data"),
		"socket=" + filepath.Join(dir, "sock"),
		"pid_file=" + filepath.Join(dir, "pid"),
		"log_error=" + filepath.Join(dir, "seed.err"),
		"tmpdir=" + dir,
		"skip_networking=ON",
		"skip_log_bin=ON",
		"innodb_buffer_pool_size=256M",
		"innodb_flush_log_at_trx_commit=0",
		"innodb_doublewrite=OFF",
	}
	lines = append(lines, s.engine.seededOptions...)
	if id.root {
		lines = append(lines, "user="+id.OS)
	}
	return strings.Join(append(lines, s.engine.paths(s.Root)...), "\n") + "\n"
}

// initialise makes an empty datadir in what makeWorkDir made.
func (s *Server) initialise(ctx context.Context, id identity, dir string) error {
	if err := s.engine.initialise(ctx, s, id, filepath.Join(dir, "my.cnf")); err != nil {
		return fmt.Errorf("initialise: %w; last log lines: %s", err, tail(filepath.Join(dir, "seed.err"), 5))
	}
	return nil
}

func (s *Server) makeTemplate(ctx context.Context, id identity, dir string, dataMB int) error {
	if err := s.makeWorkDir(id, dir); err != nil {
		return err
	}
	data := filepath.Join(dir, "data")
	if dataMB > 0 {
		base, err := s.template(ctx, id, 0)
		if err != nil {
			return err
		}
		if err := id.copyTree(ctx, base, data); err != nil {
			return err
		}
	} else if err := s.initialise(ctx, id, dir); err != nil {
		return err
	}
	if err := s.seed(ctx, id, dir, dataMB); err != nil {
		return fmt.Errorf("%w; last log lines: %s", err, tail(filepath.Join(dir, "seed.err"), 5))
	}
	for _, name := range s.engine.identityFiles {
		if err := os.Remove(filepath.Join(data, name)); err != nil {
			return fmt.Errorf("remove the server identity from the template: %w", err)
		}
	}
	return nil
}

// seed boots the server on the new datadir, fills it and shuts it down.
func (s *Server) seed(ctx context.Context, id identity, dir string, dataMB int) (err error) {
	booted, stop := context.WithCancel(ctx)
	defer stop()
	cmd := command(booted, s.Mysqld, "--defaults-file="+filepath.Join(dir, "my.cnf"))
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("boot: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait(); stop() }()
	db, err := OpenSocket(filepath.Join(dir, "sock"), s.engine.user(id))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := waitAnswer(booted, db, time.Minute); err != nil {
		return err
	}
	if dataMB > 0 {
		err = s.fill(booted, db, dataMB)
	} else {
		err = runAll(booted, db, append(s.engine.admit(id), schema...)...)
	}
	if err != nil {
		return err
	}
	if err := runAll(booted, db, "SET GLOBAL innodb_fast_shutdown=0", "SHUTDOWN"); err != nil {
		return err
	}
	if err := <-ended; err != nil {
		return fmt.Errorf("shut down: %w", err)
	}
	return nil
}

// fill writes rows that do not compress into lab.bulk.
func (s *Server) fill(ctx context.Context, db *sql.DB, dataMB int) error {
	const batch = 20000
	for first, last := 1, dataMB*RowsPerMB; first <= last; first += batch {
		if _, err := db.ExecContext(ctx, s.engine.fill(first, min(first+batch-1, last))); err != nil {
			return fmt.Errorf("fill the template: %w", err)
		}
	}
	return nil
}

// Empty gives the node a freshly initialised server: its data are removed, and
// it has the accounts of `resilver grants` alone, without a transaction of its
// own. It is a replica-to-be: closed to writers, as its option file says.
func (n *Node) Empty(ctx context.Context) error {
	if err := n.StopServer(ctx); err != nil {
		return err
	}
	if err := n.initialise(ctx); err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	if err := n.StartServer(ctx); err != nil {
		return err
	}
	grants, err := n.grants(ctx)
	if err != nil {
		return err
	}
	return n.Alone(ctx, append(n.cluster.engine.admit(n.cluster.id), grants...)...)
}

// initialise replaces the datadir by one as the server's own program makes it.
func (n *Node) initialise(ctx context.Context) error {
	c := n.cluster
	server, err := Servers(ctx, c.setup.Engine, c.Series(), c.out)
	if err != nil {
		return err
	}
	work := filepath.Join(n.dir, "empty")
	if err := errors.Join(os.RemoveAll(n.Datadir), server.makeWorkDir(c.id, work)); err != nil {
		return err
	}
	if err := server.initialise(ctx, c.id, work); err != nil {
		return err
	}
	// mariadb-install-db leaves root's group, and files of root's.
	if err := c.id.copyTree(ctx, filepath.Join(work, "data"), n.Datadir); err != nil {
		return err
	}
	return os.RemoveAll(work)
}
