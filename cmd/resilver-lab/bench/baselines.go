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

// baselineClones are the copies that a user makes by hand, from the same donor, to
// the same disk, with nothing else around them.
func (s *testbed) baselineClones() []measurement {
	if s.Engine == lab.MariaDB {
		return []measurement{{s, "mariadb-backup | mbstream", s.timeBackupPipeline}}
	}
	return []measurement{
		s.baselineCloneStatement(clonePlainTCP, clonePlainTCPStatement, "CLONE over plain TCP", "NO SSL"),
		s.baselineCloneStatement(cloneTLS, cloneTLSStatement, "CLONE with its own TLS", "SSL"),
	}
}

func (s *testbed) timeBackupPipeline(ctx context.Context) (err error) {
	dir := filepath.Join(s.workDir, "raw")
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	return s.timedAction(cloneBackupPipeline, func(ctx context.Context) error { return s.runBackupPipeline(ctx, dir) })(ctx)
}

// baselineCloneStatement clones into the scratch server that resilver would boot too, from
// the donor's own port.
func (s *testbed) baselineCloneStatement(figure, alone Figure, name, tls string) measurement {
	return measurement{s, name, func(ctx context.Context) (err error) {
		dir := filepath.Join(s.workDir, "raw")
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
		var cloning time.Duration
		err = s.timedAction(figure, func(ctx context.Context) error {
			scratch, db, err := s.startScratchServer(ctx)
			if err != nil {
				return err
			}
			run := func(ctx context.Context, statement string) error {
				_, err := db.ExecContext(ctx, statement)
				return err
			}
			cloning, err = timeActions(ctx, func(ctx context.Context) error { return s.cloneDonor(ctx, run, dir, tls) })
			return errors.Join(err, db.Close(), scratch.Kill())
		})(ctx)
		if err == nil {
			s.recordDuration(alone, cloning)
		}
		return err
	}}
}

// cloneDonor has a server fetch the donor's data into a new directory.
func (s *testbed) cloneDonor(ctx context.Context, run func(ctx context.Context, statement string) error, dir, tls string) error {
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()
	d := s.donor
	for _, statement := range []string{
		fmt.Sprintf("SET GLOBAL clone_valid_donor_list='%s:%d'", d.Address, d.Port),
		fmt.Sprintf("CLONE INSTANCE FROM '%s'@'%s':%d IDENTIFIED BY '%s' DATA DIRECTORY='%s' REQUIRE %s",
			readerAccount, d.Address, d.Port, s.readerPassword, dir, tls),
	} {
		if err := run(ctx, statement); err != nil {
			return fmt.Errorf("manual clone: %w", err)
		}
	}
	return nil
}

// runBackupPipeline is what a user has a shell run, as mysqld's user, with the interval that resilver
// gives the tool too: with its default a backup takes most of a second longer.
func (s *testbed) runBackupPipeline(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("create the clone directory: %w", err)
	}
	if err := s.cluster.Own(dir); err != nil {
		return err
	}
	const line = `"$0" --defaults-file="$1" --backup --stream=mbstream --user="$2" --socket="$3" --log-copy-interval=50 | "$4" -x -C "$5"`
	return s.runAsMysqldUser(ctx, "bash", "-o", "pipefail", "-c", line,
		s.cluster.Tool("mariadb-backup"), s.donor.OptionFile(), s.cluster.ServerUser(), s.donor.Socket, s.cluster.Tool("mbstream"), dir)
}

// runAsMysqldUser runs a program as mysqld's user.
func (s *testbed) runAsMysqldUser(ctx context.Context, program string, args ...string) error {
	cmd := s.cluster.AsServer(ctx, program, args...)
	cmd.Dir = "/"
	return runCommand(cmd, filepath.Base(program))
}

// runCommand runs a program, and where it fails tells the end of what it said.
func runCommand(cmd *exec.Cmd, name string) error {
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, said[max(0, len(said)-800):])
	}
	return nil
}

// startScratchServer boots the very scratch server that resilver clones into.
func (s *testbed) startScratchServer(ctx context.Context) (*sandbox.Server, *sql.DB, error) {
	program, uid, gid := s.cluster.Mysqld()
	paths := map[string]string{}
	for _, name := range []string{"basedir", "plugin_dir", "lc_messages_dir", "character_sets_dir"} {
		path, err := s.replica.Value(ctx, "SELECT @@global."+name)
		if err != nil {
			return nil, nil, err
		}
		paths[name] = path
	}
	server, err := sandbox.StartScratch(ctx, sandbox.Options{
		CommandLine: sandbox.CommandLine{Prefix: []string{program}, UID: uint32(uid), GID: uint32(gid)},
		Paths:       paths, StagingArea: s.workDir, BootTimeout: bootTimeout, Logger: slog.New(slog.DiscardHandler),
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

// createScratchTemplate makes the template that later ones are copied from.
func (s *testbed) createScratchTemplate(ctx context.Context) error {
	server, db, err := s.startScratchServer(ctx)
	if err != nil {
		return err
	}
	return errors.Join(db.Close(), server.Kill())
}

// gracefulRestart is a graceful stop and start of the replica's mysqld, until both
// threads run: the least that any maintenance costs.
func (s *testbed) gracefulRestart(outage, client Figure) measurement {
	return s.replicaDowntime("graceful restart", outage, client, s.stopReplica, s.startReplica)
}

// replicaDowntime notes how long these steps, and then the replica until both of its
// threads run, take, and how long a client was without an answer.
func (s *testbed) replicaDowntime(name string, outage, client Figure, steps ...action) measurement {
	return measurement{s, name, func(ctx context.Context) error {
		return s.measureReadDowntime(ctx, client, s.timedAction(outage, append(steps, s.waitForReplication(bootTimeout))...))
	}}
}

// stopReplica asks mysqld to end and waits until its supervisor has seen it go.
func (s *testbed) stopReplica(ctx context.Context) error {
	if err := s.replica.Signal(lab.Mysqld, syscall.SIGTERM); err != nil {
		return err
	}
	return lab.Poll(ctx, bootTimeout, fastPollInterval, "mysqld to shut down", func(ctx context.Context) (bool, string) {
		status, err := s.replicaSupervisor().Status(ctx)
		return err == nil && !status.Running, fmt.Sprintf("running %t, %v", status.Running, err)
	})
}

func (s *testbed) startReplica(ctx context.Context) error { return s.replicaSupervisor().Start(ctx) }

func (s *testbed) replicaSupervisor() service.Supervised {
	return service.Supervised{Socket: s.replica.SuperviseSocket()}
}

// manualRebuild rebuilds the replica as Xenon's rebuildme does: stop it, wipe its
// datadir, copy into it, prepare, give it to mysqld, start, reset, attach. The
// copy is the fastest that the engine has: CLONE on MySQL, where a backup tool
// would take longer, the local pipe on MariaDB.
func (s *testbed) manualRebuild() measurement {
	return s.replicaDowntime("manual rebuild", downtimeManualRebuild, clientManualRebuild, s.stopReplica, s.deleteReplicaDatadir, s.cloneIntoReplicaDatadir, s.startReplica, s.configureReplication)
}

func (s *testbed) deleteReplicaDatadir(context.Context) error { return os.RemoveAll(s.replica.Datadir) }

// cloneIntoReplicaDatadir makes the datadir anew. CLONE wants to make its directory itself,
// as mysqld's user, so the copy is made in the area and moved, which takes no
// time; the primary's mysqld is its hands, because the replica's is down.
func (s *testbed) cloneIntoReplicaDatadir(ctx context.Context) error {
	dir := filepath.Join(s.workDir, "old")
	take := s.runBackupPipeline
	if s.Engine == lab.MySQL {
		take = func(ctx context.Context, dir string) error {
			return s.cloneDonor(ctx, func(ctx context.Context, statement string) error { return s.primary.SQL(ctx, statement) }, dir, "NO SSL")
		}
	}
	if err := take(ctx, dir); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	if s.Engine == lab.MariaDB {
		if err := s.runAsMysqldUser(ctx, s.cluster.Tool("mariadb-backup"), "--no-defaults", "--prepare", "--target-dir="+dir); err != nil {
			return err
		}
	}
	if err := s.cluster.Own(dir); err != nil {
		return err
	}
	return os.Rename(dir, s.replica.Datadir)
}

// configureReplication waits for the server and makes it a replica again.
func (s *testbed) configureReplication(ctx context.Context) error {
	err := lab.Poll(ctx, bootTimeout, fastPollInterval, "mysqld to answer", func(ctx context.Context) (bool, string) {
		_, err := s.replica.Value(ctx, "SELECT 1")
		return err == nil, fmt.Sprint(err)
	})
	if err != nil {
		return err
	}
	statements := []string{"STOP REPLICA", "RESET REPLICA ALL"}
	if s.Engine == lab.MariaDB {
		position, err := readBackupPosition(s.replica.Datadir)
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

// readBackupPosition is the GTID position that mariadb-backup wrote beside a copy.
func readBackupPosition(dir string) (string, error) {
	name := filepath.Join(dir, "xtrabackup_binlog_info")
	text, err := os.ReadFile(name)
	if err != nil {
		return "", fmt.Errorf("read the clone's GTID position: %w", err)
	}
	fields := strings.Fields(string(text)) // file, offset, position
	if len(fields) != 3 {
		return "", fmt.Errorf("read the clone's GTID position: %s contains %q", name, text)
	}
	return fields[2], nil
}
