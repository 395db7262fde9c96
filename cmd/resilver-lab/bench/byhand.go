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

// rawCopies are the copies that a user makes by hand, from the same donor, to
// the same disk, with nothing else around them.
func (s *site) rawCopies() []measure {
	if s.Engine == lab.MariaDB {
		return []measure{{s, "mariadb-backup | mbstream", s.rawPipe}}
	}
	return []measure{
		s.rawClone(copyPlain, copyPlainAlone, "CLONE over plain TCP", "NO SSL"),
		s.rawClone(copyTLS, copyTLSAlone, "CLONE with its own TLS", "SSL"),
	}
}

func (s *site) rawPipe(ctx context.Context) (err error) {
	dir := filepath.Join(s.area, "raw")
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	return s.timing(copyPipe, func(ctx context.Context) error { return s.pipe(ctx, dir) })(ctx)
}

// rawClone clones into the scratch server that resilver would boot too, from
// the donor's own port.
func (s *site) rawClone(figure, alone Figure, name, tls string) measure {
	return measure{s, name, func(ctx context.Context) (err error) {
		dir := filepath.Join(s.area, "raw")
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
		var cloning time.Duration
		err = s.timing(figure, func(ctx context.Context) error {
			scratch, db, err := s.scratch(ctx)
			if err != nil {
				return err
			}
			run := func(ctx context.Context, statement string) error {
				_, err := db.ExecContext(ctx, statement)
				return err
			}
			cloning, err = timed(ctx, func(ctx context.Context) error { return s.clone(ctx, run, dir, tls) })
			return errors.Join(err, db.Close(), scratch.Kill())
		})(ctx)
		if err == nil {
			s.noteTime(alone, cloning)
		}
		return err
	}}
}

// clone has a server fetch the donor's data into a new directory.
func (s *site) clone(ctx context.Context, run func(ctx context.Context, statement string) error, dir, tls string) error {
	ctx, cancel := context.WithTimeout(ctx, copyDeadline)
	defer cancel()
	d := s.donor
	for _, statement := range []string{
		fmt.Sprintf("SET GLOBAL clone_valid_donor_list='%s:%d'", d.Address, d.Port),
		fmt.Sprintf("CLONE INSTANCE FROM '%s'@'%s':%d IDENTIFIED BY '%s' DATA DIRECTORY='%s' REQUIRE %s",
			reader, d.Address, d.Port, s.password, dir, tls),
	} {
		if err := run(ctx, statement); err != nil {
			return fmt.Errorf("manual clone: %w", err)
		}
	}
	return nil
}

// pipe is what a user has a shell run, as mysqld's user, with the interval that resilver
// gives the tool too: with its default a backup takes most of a second longer.
func (s *site) pipe(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, copyDeadline)
	defer cancel()
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("create the clone directory: %w", err)
	}
	if err := s.c.Own(dir); err != nil {
		return err
	}
	const line = `"$0" --defaults-file="$1" --backup --stream=mbstream --user="$2" --socket="$3" --log-copy-interval=50 | "$4" -x -C "$5"`
	return s.asServer(ctx, "bash", "-o", "pipefail", "-c", line,
		s.c.Tool("mariadb-backup"), s.donor.OptionFile(), s.c.ServerUser(), s.donor.Socket, s.c.Tool("mbstream"), dir)
}

// asServer runs a program as mysqld's user.
func (s *site) asServer(ctx context.Context, program string, args ...string) error {
	cmd := s.c.AsServer(ctx, program, args...)
	cmd.Dir = "/"
	return runs(cmd, filepath.Base(program))
}

// runs runs a program, and where it fails tells the end of what it said.
func runs(cmd *exec.Cmd, name string) error {
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, said[max(0, len(said)-800):])
	}
	return nil
}

// scratch boots the very scratch server that resilver clones into.
func (s *site) scratch(ctx context.Context) (*sandbox.Server, *sql.DB, error) {
	program, uid, gid := s.c.Mysqld()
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
		Paths:       paths, StagingArea: s.area, BootTimeout: bootDeadline, Logger: slog.New(slog.DiscardHandler),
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

// warmScratch makes the template that later ones are copied from.
func (s *site) warmScratch(ctx context.Context) error {
	server, db, err := s.scratch(ctx)
	if err != nil {
		return err
	}
	return errors.Join(db.Close(), server.Kill())
}

// restarts is a graceful stop and start of the replica's mysqld, until both
// threads run: the least that any maintenance costs.
func (s *site) restarts(outage, client Figure) measure {
	return s.outage("graceful restart", outage, client, s.shutDown, s.boot)
}

// outage notes how long these steps, and then the replica until both of its
// threads run, take, and how long a client was without an answer.
func (s *site) outage(name string, outage, client Figure, steps ...action) measure {
	return measure{s, name, func(ctx context.Context) error {
		return s.asClient(ctx, client, s.timing(outage, append(steps, s.replicates(bootDeadline))...))
	}}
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
	return s.outage("manual rebuild", outageOld, clientOld, s.shutDown, s.wipe, s.copyInto, s.boot, s.reattach)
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
		return "", fmt.Errorf("read the clone's GTID position: %w", err)
	}
	fields := strings.Fields(string(text)) // file, offset, position
	if len(fields) != 3 {
		return "", fmt.Errorf("read the clone's GTID position: %s contains %q", name, text)
	}
	return fields[2], nil
}
