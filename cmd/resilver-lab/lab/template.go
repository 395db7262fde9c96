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

const templateTimeout = 10 * time.Minute

// ensureTemplate returns a datadir at rest to copy nodes from: initialised, root
// entering by its operating system user, lab's schema with dataMB megabytes
// in it. It is made once for each server, user and size.
func (s *Server) ensureTemplate(ctx context.Context, id systemUsers, dataMB int) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, templateTimeout)
	defer cancel()
	recipe := sha256.New()
	fmt.Fprint(recipe, s.Version, id, schema, RowsPerMB, minRedoLogBytes, templateOptionFile("", s, id))
	dir := filepath.Join(s.cacheDir, fmt.Sprintf("template-%s-%x-%dMB", s.Version, recipe.Sum(nil)[:6], dataMB))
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

// makeWorkDir creates the directory in which a new datadir is built, and writes the option file for it.
func (s *Server) makeWorkDir(id systemUsers, dir string) error {
	if err := id.mkdirOwned(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "my.cnf"), []byte(templateOptionFile(dir, s, id)), 0o644)
}

// templateOptionFile is the my.cnf of a template while it is being made: nothing in
// it outlives it, so durability would only cost time.
func templateOptionFile(dir string, s *Server, id systemUsers) string {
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
	lines = append(lines, s.engine.templateOptions...)
	if id.isRoot {
		lines = append(lines, "user="+id.OS)
	}
	return strings.Join(append(lines, s.engine.pathOptions(s.Root)...), "\n") + "\n"
}

// initialiseDatadir initialises an empty datadir in dir, which makeWorkDir has prepared.
func (s *Server) initialiseDatadir(ctx context.Context, id systemUsers, dir string) error {
	if err := s.engine.initialise(ctx, s, id, filepath.Join(dir, "my.cnf")); err != nil {
		return fmt.Errorf("initialise: %w; last log lines: %s", err, tailFile(filepath.Join(dir, "seed.err"), 5))
	}
	return nil
}

func (s *Server) makeTemplate(ctx context.Context, id systemUsers, dir string, dataMB int) error {
	if err := s.makeWorkDir(id, dir); err != nil {
		return err
	}
	data := filepath.Join(dir, "data")
	if dataMB > 0 {
		base, err := s.ensureTemplate(ctx, id, 0)
		if err != nil {
			return err
		}
		if err := id.copyTree(ctx, base, data); err != nil {
			return err
		}
	} else if err := s.initialiseDatadir(ctx, id, dir); err != nil {
		return err
	}
	if err := s.seedTemplate(ctx, id, dir, dataMB); err != nil {
		return fmt.Errorf("%w; last log lines: %s", err, tailFile(filepath.Join(dir, "seed.err"), 5))
	}
	for _, name := range s.engine.identityFiles {
		if err := os.Remove(filepath.Join(data, name)); err != nil {
			return fmt.Errorf("remove the server identity from the template: %w", err)
		}
	}
	return nil
}

// seedTemplate boots the server on the new datadir, fills it and shuts it down.
func (s *Server) seedTemplate(ctx context.Context, id systemUsers, dir string, dataMB int) (err error) {
	booted, stop := context.WithCancel(ctx)
	defer stop()
	cmd := newCommand(booted, s.Mysqld, "--defaults-file="+filepath.Join(dir, "my.cnf"))
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("boot: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait(); stop() }()
	db, err := OpenSocket(filepath.Join(dir, "sock"), s.engine.adminUser(id))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := waitUntilResponding(booted, db, time.Minute); err != nil {
		return err
	}
	if dataMB > 0 {
		err = s.fillBulkTable(booted, db, dataMB)
	} else {
		err = execAll(booted, db, append(s.engine.socketLoginStatements(id), schema...)...)
	}
	if err != nil {
		return err
	}
	if err := execAll(booted, db, "SET GLOBAL innodb_fast_shutdown=0", "SHUTDOWN"); err != nil {
		return err
	}
	if err := <-ended; err != nil {
		return fmt.Errorf("shut down: %w", err)
	}
	return nil
}

// fillBulkTable inserts dataMB megabytes of incompressible rows into lab.bulk.
func (s *Server) fillBulkTable(ctx context.Context, db *sql.DB, dataMB int) error {
	const batch = 20000
	for first, last := 1, dataMB*RowsPerMB; first <= last; first += batch {
		if _, err := db.ExecContext(ctx, s.engine.fillStatement(first, min(first+batch-1, last))); err != nil {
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
	if err := n.reinitialiseDatadir(ctx); err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	if err := n.StartServer(ctx); err != nil {
		return err
	}
	grants, err := n.grantStatements(ctx)
	if err != nil {
		return err
	}
	return n.Alone(ctx, append(n.cluster.engine.socketLoginStatements(n.cluster.users), grants...)...)
}

// reinitialiseDatadir replaces the datadir by one as the server's own program makes it.
func (n *Node) reinitialiseDatadir(ctx context.Context) error {
	c := n.cluster
	server, err := Servers(ctx, c.setup.Engine, c.Series(), c.out)
	if err != nil {
		return err
	}
	work := filepath.Join(n.dir, "empty")
	if err := errors.Join(os.RemoveAll(n.Datadir), server.makeWorkDir(c.users, work)); err != nil {
		return err
	}
	if err := server.initialiseDatadir(ctx, c.users, work); err != nil {
		return err
	}
	// mariadb-install-db leaves root's group, and files of root's.
	if err := c.users.copyTree(ctx, filepath.Join(work, "data"), n.Datadir); err != nil {
		return err
	}
	return os.RemoveAll(work)
}
