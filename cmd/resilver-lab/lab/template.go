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

// schema creates the tables that every node starts with. The template is built without a binary log, so these
// statements have no GTIDs.
var schema = []string{
	"CREATE DATABASE lab",
	// lab.bulk provides the data volume. A load updates its rows one at a time.
	"CREATE TABLE lab.bulk (id BIGINT UNSIGNED NOT NULL PRIMARY KEY, touched INT UNSIGNED NOT NULL DEFAULT 0, body VARBINARY(1000) NOT NULL)",
	// lab.writes has the rows that a load inserts and that CheckData looks for.
	"CREATE TABLE lab.writes (id BIGINT UNSIGNED NOT NULL PRIMARY KEY, sum INT UNSIGNED NOT NULL, body VARCHAR(255) NOT NULL)",
	// lab.faults has the rows that faults write.
	"CREATE TABLE lab.faults (id BIGINT UNSIGNED NOT NULL PRIMARY KEY AUTO_INCREMENT, note VARCHAR(64) NOT NULL)",
}

// RowsPerMB is how many rows of lab.bulk fill one megabyte of tablespace.
const RowsPerMB = 900

const templateTimeout = 10 * time.Minute

// ensureTemplate returns the path of a cleanly shut down datadir from which nodes are copied. It has the lab's schema
// with dataMB megabytes of rows, and the lab's owner can log in through the socket. It is built once for each
// combination of server, users and size, and then cached.
func (s *Server) ensureTemplate(ctx context.Context, users systemUsers, dataMB int) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, templateTimeout)
	defer cancel()

	inputsHash := sha256.New()
	fmt.Fprint(inputsHash, s.Version, users, schema, RowsPerMB, minRedoLogBytes, templateOptionFile("", s, users))
	dir := filepath.Join(s.cacheDir, fmt.Sprintf("template-%s-%x-%dMB", s.Version, inputsHash.Sum(nil)[:6], dataMB))

	err := withLock(ctx, dir+".lock", func() error {
		if exists(dir) {
			return nil
		}

		workDir := dir + ".new"
		if err := os.RemoveAll(workDir); err != nil {
			return fmt.Errorf("remove an incomplete template: %w", err)
		}
		if err := s.makeTemplate(ctx, users, workDir, dataMB); err != nil {
			return errors.Join(fmt.Errorf("create a template datadir: %w", err), os.RemoveAll(workDir))
		}
		if err := os.Rename(filepath.Join(workDir, "data"), dir); err != nil {
			return fmt.Errorf("save the template: %w", err)
		}
		return os.RemoveAll(workDir)
	})
	return dir, err
}

// makeWorkDir creates the directory in which a new datadir is built, and writes the option file for it.
func (s *Server) makeWorkDir(users systemUsers, dir string) error {
	if err := users.mkdirOwned(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "my.cnf"), []byte(templateOptionFile(dir, s, users)), 0o644)
}

// templateOptionFile returns the my.cnf of the server that builds a template in dir. It turns durability off, which
// would only cost time, because an interrupted build is discarded.
func templateOptionFile(dir string, s *Server, users systemUsers) string {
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
	if users.isRoot {
		lines = append(lines, "user="+users.server)
	}
	return strings.Join(append(lines, s.engine.pathOptions(s.Root)...), "\n") + "\n"
}

// initialiseDatadir initialises an empty datadir in dir, which makeWorkDir has prepared.
func (s *Server) initialiseDatadir(ctx context.Context, users systemUsers, dir string) error {
	if err := s.engine.initialise(ctx, s, users, filepath.Join(dir, "my.cnf")); err != nil {
		return fmt.Errorf("initialise: %w; last log lines: %s", err, tailFile(filepath.Join(dir, "seed.err"), 5))
	}
	return nil
}

// makeTemplate builds a template datadir in dir/data. One with rows starts as a copy of the template without rows.
func (s *Server) makeTemplate(ctx context.Context, users systemUsers, dir string, dataMB int) error {
	if err := s.makeWorkDir(users, dir); err != nil {
		return err
	}

	datadir := filepath.Join(dir, "data")
	if dataMB > 0 {
		emptyTemplate, err := s.ensureTemplate(ctx, users, 0)
		if err != nil {
			return err
		}
		if err := users.copyTree(ctx, emptyTemplate, datadir); err != nil {
			return err
		}
	} else if err := s.initialiseDatadir(ctx, users, dir); err != nil {
		return err
	}

	if err := s.seedTemplate(ctx, users, dir, dataMB); err != nil {
		return fmt.Errorf("%w; last log lines: %s", err, tailFile(filepath.Join(dir, "seed.err"), 5))
	}

	for _, name := range s.engine.identityFiles {
		if err := os.Remove(filepath.Join(datadir, name)); err != nil {
			return fmt.Errorf("remove the server identity from the template: %w", err)
		}
	}
	return nil
}

// seedTemplate starts a server on the new datadir, loads it, and shuts it down cleanly. If dataMB is 0 it sets up the
// login and the schema. Otherwise those exist already, and it inserts the rows.
func (s *Server) seedTemplate(ctx context.Context, users systemUsers, dir string, dataMB int) (err error) {
	// Cancelling serverCtx kills the server, and the server's exit cancels serverCtx.
	serverCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := newCommand(serverCtx, s.Mysqld, "--defaults-file="+filepath.Join(dir, "my.cnf"))
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("boot: %w", err)
	}
	exited := make(chan error, 1)
	go func() {
		exited <- cmd.Wait()
		cancel()
	}()

	db, err := OpenSocket(filepath.Join(dir, "sock"), s.engine.adminUser(users))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := waitUntilResponding(serverCtx, db, time.Minute); err != nil {
		return err
	}

	if dataMB > 0 {
		err = s.fillBulkTable(serverCtx, db, dataMB)
	} else {
		err = execAll(serverCtx, db, append(s.engine.socketLoginStatements(users), schema...)...)
	}
	if err != nil {
		return err
	}

	if err := execAll(serverCtx, db, "SET GLOBAL innodb_fast_shutdown=0", "SHUTDOWN"); err != nil {
		return err
	}
	if err := <-exited; err != nil {
		return fmt.Errorf("shut down: %w", err)
	}
	return nil
}

// fillBulkTable inserts dataMB megabytes of incompressible rows into lab.bulk.
func (s *Server) fillBulkTable(ctx context.Context, db *sql.DB, dataMB int) error {
	const batchSize = 20000
	rowCount := dataMB * RowsPerMB
	for first := 1; first <= rowCount; first += batchSize {
		last := min(first+batchSize-1, rowCount)
		if _, err := db.ExecContext(ctx, s.engine.fillStatement(first, last)); err != nil {
			return fmt.Errorf("fill the template: %w", err)
		}
	}
	return nil
}

// ResetToEmptyServer deletes the node's data and restarts it as a freshly initialised server, ready to be provisioned as a replica.
// It then has only the accounts of `resilver grants` and no GTIDs, and its option file keeps it read-only.
func (n *Node) ResetToEmptyServer(ctx context.Context) error {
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
	return n.ExecUnlogged(ctx, append(n.cluster.engine.socketLoginStatements(n.cluster.users), grants...)...)
}

// reinitialiseDatadir replaces the datadir of the stopped node with an empty one that the server's own tool creates.
func (n *Node) reinitialiseDatadir(ctx context.Context) error {
	c := n.cluster
	server, err := FindOrDownloadServer(ctx, c.setup.Engine, n.Series(), c.out)
	if err != nil {
		return err
	}

	workDir := filepath.Join(n.dir, "empty")
	if err := errors.Join(os.RemoveAll(n.Datadir), server.makeWorkDir(c.users, workDir)); err != nil {
		return err
	}
	if err := server.initialiseDatadir(ctx, c.users, workDir); err != nil {
		return err
	}

	// copyTree also fixes the ownership: mariadb-install-db leaves files with root as their owner or group.
	if err := c.users.copyTree(ctx, filepath.Join(workDir, "data"), n.Datadir); err != nil {
		return err
	}
	return errors.Join(n.resetKeyring(), os.RemoveAll(workDir))
}
