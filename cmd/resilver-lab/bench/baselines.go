package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// baselineClones returns the measurements of a clone without resilver. They use the same donor and the same disk as
// resilver does, and include no other step of a rebuild.
func (tb *testbed) baselineClones() []measurement {
	if tb.Engine == lab.MariaDB {
		return []measurement{tb.newMeasurement("mariadb-backup | mbstream", tb.timeBackupPipeline)}
	}
	return []measurement{
		tb.baselineCloneStatement(clonePlainTCP, clonePlainTCPStatement, "CLONE over plain TCP", "NO SSL"),
		tb.baselineCloneStatement(cloneTLS, cloneTLSStatement, "CLONE with its own TLS", "SSL"),
	}
}

// timeBackupPipeline records how long mariadb-backup takes to clone the donor, and then deletes the clone.
func (tb *testbed) timeBackupPipeline(ctx context.Context) (err error) {
	dir := filepath.Join(tb.workDir, "raw")
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	clone := func(ctx context.Context) error { return tb.runBackupPipeline(ctx, dir) }
	return tb.timedAction(cloneBackupPipeline, clone)(ctx)
}

// baselineCloneStatement measures MySQL's CLONE directly from the donor's SQL port. It runs in the same kind of
// scratch server (a temporary mysqld) that resilver uses. totalTime includes starting and killing that server, and
// statementTime does not. tlsMode is "SSL" or "NO SSL".
func (tb *testbed) baselineCloneStatement(totalTime, statementTime Figure, name, tlsMode string) measurement {
	return tb.newMeasurement(name, func(ctx context.Context) (err error) {
		dir := filepath.Join(tb.workDir, "raw")
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

		var statementDuration time.Duration
		cloneInScratchServer := func(ctx context.Context) error {
			server, db, err := tb.startScratchServer(ctx)
			if err != nil {
				return err
			}
			execSQL := func(ctx context.Context, statement string) error {
				_, err := db.ExecContext(ctx, statement)
				return err
			}

			start := time.Now()
			err = tb.cloneDonor(ctx, execSQL, dir, tlsMode)
			statementDuration = time.Since(start)
			return errors.Join(err, db.Close(), server.Kill())
		}

		if err := tb.timedAction(totalTime, cloneInScratchServer)(ctx); err != nil {
			return err
		}
		tb.recordDuration(statementTime, statementDuration)
		return nil
	})
}

// sqlExecutor runs one statement on a server.
type sqlExecutor func(ctx context.Context, statement string) error

// cloneDonor runs CLONE through execSQL, to copy the donor's data into the new directory dir. tlsMode is "SSL" or
// "NO SSL".
func (tb *testbed) cloneDonor(ctx context.Context, execSQL sqlExecutor, dir, tlsMode string) error {
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()

	donor := tb.donor
	statements := []string{
		fmt.Sprintf("SET GLOBAL clone_valid_donor_list='%s:%d'", donor.Address, donor.Port),
		fmt.Sprintf("CLONE INSTANCE FROM '%s'@'%s':%d IDENTIFIED BY '%s' DATA DIRECTORY='%s' REQUIRE %s",
			readerAccount, donor.Address, donor.Port, tb.readerPassword, dir, tlsMode),
	}
	for _, statement := range statements {
		if err := execSQL(ctx, statement); err != nil {
			return fmt.Errorf("manual clone: %w", err)
		}
	}
	return nil
}

// runBackupPipeline clones the donor into the new directory dir as an operator would, by piping mariadb-backup into
// mbstream. It passes the same --log-copy-interval as resilver, because the default makes a backup almost a second
// slower.
func (tb *testbed) runBackupPipeline(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()

	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("create the clone directory: %w", err)
	}
	if err := tb.cluster.ChownToServerUser(dir); err != nil {
		return err
	}

	const script = `"$0" --defaults-file="$1" --backup --stream=mbstream --user="$2" --socket="$3" --log-copy-interval=50 | "$4" -x -C "$5"`
	return tb.runAsMysqldUser(ctx, "bash", "-o", "pipefail", "-c", script,
		tb.cluster.ToolPath("mariadb-backup"), tb.donor.OptionFile(), tb.cluster.ServerUser(), tb.donor.Socket,
		tb.cluster.ToolPath("mbstream"), dir)
}

func (tb *testbed) runAsMysqldUser(ctx context.Context, program string, args ...string) error {
	cmd := tb.cluster.CommandAsServerUser(ctx, program, args...)
	cmd.Dir = "/"
	return runCommand(cmd, filepath.Base(program))
}

// runCommand runs cmd. If it fails, the error has the given name and the end of the command's output.
func runCommand(cmd *exec.Cmd, name string) error {
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, output[max(0, len(output)-800):])
	}
	return nil
}

// startScratchServer starts the temporary mysqld in which resilver runs CLONE, and connects to it as root.
func (tb *testbed) startScratchServer(ctx context.Context) (*sandbox.Server, *sql.DB, error) {
	program, uid, gid := tb.cluster.MysqldBinaryAndOwner()
	paths := map[string]string{}
	for _, name := range []string{"basedir", "plugin_dir", "lc_messages_dir", "character_sets_dir"} {
		path, err := tb.replica.QueryValue(ctx, "SELECT @@global."+name)
		if err != nil {
			return nil, nil, err
		}
		paths[name] = path
	}

	server, err := sandbox.StartScratch(ctx, sandbox.Options{
		CommandLine: sandbox.CommandLine{Prefix: []string{program}, UID: uint32(uid), GID: uint32(gid)},
		Paths:       paths,
		StagingArea: tb.workDir,
		BootTimeout: bootTimeout,
		Logger:      slog.New(slog.DiscardHandler),
	}, nil)
	if err != nil {
		return nil, nil, err
	}

	db, err := lab.OpenSocket(server.Socket(), "root")
	if err != nil {
		return nil, nil, errors.Join(err, server.Kill())
	}
	return server, db, nil
}

// createScratchTemplate starts a scratch server once. That creates the template datadir, which later scratch servers
// are copied from.
func (tb *testbed) createScratchTemplate(ctx context.Context) error {
	server, db, err := tb.startScratchServer(ctx)
	if err != nil {
		return err
	}
	return errors.Join(db.Close(), server.Kill())
}

// gracefulRestart measures a clean shutdown and start of the replica's mysqld. That is the minimum downtime of any
// maintenance.
func (tb *testbed) gracefulRestart(downtime, clientDowntime Figure) measurement {
	return tb.replicaDowntime("graceful restart", downtime, clientDowntime, tb.stopReplica, tb.startReplica)
}

// replicaDowntime measures steps that take the replica out of service. downtime is the time from the first step until
// both replication threads run again. clientDowntime is the longest time in which a client could not read.
func (tb *testbed) replicaDowntime(name string, downtime, clientDowntime Figure, steps ...action) measurement {
	return tb.newMeasurement(name, func(ctx context.Context) error {
		timedSteps := tb.timedAction(downtime, append(steps, tb.waitForReplication(bootTimeout))...)
		return tb.measureReadDowntime(ctx, clientDowntime, timedSteps)
	})
}

// stopReplica shuts the replica's mysqld down, and waits until its supervisor reports that it has exited.
func (tb *testbed) stopReplica(ctx context.Context) error {
	if err := tb.replica.Signal(lab.Mysqld, syscall.SIGTERM); err != nil {
		return err
	}
	return lab.Poll(ctx, bootTimeout, fastPollInterval, "mysqld to shut down", func(ctx context.Context) (bool, string) {
		status, err := tb.replicaSupervisor().Status(ctx)
		return err == nil && !status.Running, fmt.Sprintf("running %t, %v", status.Running, err)
	})
}

func (tb *testbed) startReplica(ctx context.Context) error { return tb.replicaSupervisor().Start(ctx) }

func (tb *testbed) replicaSupervisor() service.Supervised {
	return service.Supervised{Socket: tb.replica.SuperviseSocket()}
}

// manualRebuild measures a rebuild with the steps of Xenon's rebuildme. It uses the engine's fastest way to clone: a
// local mariadb-backup pipeline on MariaDB, and CLONE on MySQL, because a backup tool would be slower there.
func (tb *testbed) manualRebuild() measurement {
	return tb.replicaDowntime("manual rebuild", downtimeManualRebuild, clientManualRebuild,
		tb.stopReplica, tb.deleteReplicaDatadir, tb.cloneIntoReplicaDatadir, tb.startReplica, tb.configureReplication)
}

func (tb *testbed) deleteReplicaDatadir(context.Context) error {
	return os.RemoveAll(tb.replica.Datadir)
}

// cloneIntoReplicaDatadir recreates the stopped replica's datadir from the donor. CLONE has to create its target
// directory itself, as mysqld's user. The clone is therefore made in workDir and then renamed, which is instant.
func (tb *testbed) cloneIntoReplicaDatadir(ctx context.Context) error {
	dir := filepath.Join(tb.workDir, "old")

	var err error
	if tb.Engine == lab.MySQL {
		// The primary runs the CLONE statement, because the replica's mysqld is down.
		execOnPrimary := func(ctx context.Context, statement string) error { return tb.primary.ExecSQL(ctx, statement) }
		err = tb.cloneDonor(ctx, execOnPrimary, dir, "NO SSL")
	} else {
		err = tb.runBackupPipeline(ctx, dir)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}

	if tb.Engine == lab.MariaDB {
		err := tb.runAsMysqldUser(ctx, tb.cluster.ToolPath("mariadb-backup"), "--no-defaults", "--prepare", "--target-dir="+dir)
		if err != nil {
			return err
		}
	}

	if err := tb.cluster.ChownToServerUser(dir); err != nil {
		return err
	}
	return os.Rename(dir, tb.replica.Datadir)
}

// configureReplication waits until the manually rebuilt replica answers, and makes it replicate from the primary.
func (tb *testbed) configureReplication(ctx context.Context) error {
	err := lab.Poll(ctx, bootTimeout, fastPollInterval, "mysqld to answer", func(ctx context.Context) (bool, string) {
		_, err := tb.replica.QueryValue(ctx, "SELECT 1")
		return err == nil, fmt.Sprint(err)
	})
	if err != nil {
		return err
	}

	statements := []string{"STOP REPLICA", "RESET REPLICA ALL"}
	if tb.Engine == lab.MariaDB {
		position, err := readBackupPosition(tb.replica.Datadir)
		if err != nil {
			return err
		}
		statements = append(statements, "RESET MASTER", "SET GLOBAL gtid_slave_pos='"+position+"'")
	}
	if err := tb.replica.ExecSQL(ctx, statements...); err != nil {
		return err
	}
	return tb.replica.ReplicateFrom(ctx, tb.primary)
}

// readBackupPosition returns the GTID position that mariadb-backup recorded for the backup in dir.
func readBackupPosition(dir string) (string, error) {
	path := filepath.Join(dir, "xtrabackup_binlog_info")
	text, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("read the clone's GTID position: %w", err)
	}

	fields := strings.Fields(string(text)) // binary log file, offset, GTID position
	if len(fields) != 3 {
		return "", fmt.Errorf("read the clone's GTID position: %s contains %q", path, text)
	}
	return fields[2], nil
}
