package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/private"
)

// rawCopies are the copies that a user makes by hand, from the same donor, to
// the same disk, with nothing else around them.
func (s *site) rawCopies() []measure {
	if s.Engine == lab.MariaDB {
		return []measure{{"mariadb-backup | mbstream", s.rawPipe}}
	}
	return []measure{
		s.rawClone(copyPlain, copyPlainAlone, "CLONE over plain TCP", "NO SSL"),
		s.rawClone(copyTLS, copyTLSAlone, "CLONE with its own TLS", "SSL"),
	}
}

func (s *site) rawPipe(ctx context.Context) (err error) {
	dir := filepath.Join(s.area, "raw")
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	began := time.Now()
	if err := s.pipe(ctx, dir); err != nil {
		return err
	}
	s.note(copyPipe, time.Since(began).Seconds())
	return nil
}

// rawClone clones into the scratch server that resilver would boot too, from
// the donor's own port.
func (s *site) rawClone(figure, alone Figure, name, tls string) measure {
	return measure{name, func(ctx context.Context) (err error) {
		dir := filepath.Join(s.area, "raw")
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
		began := time.Now()
		scratch, db, err := s.scratch(ctx)
		if err != nil {
			return err
		}
		booted := time.Now()
		err = s.clone(ctx, func(ctx context.Context, statement string) error {
			_, err := db.ExecContext(ctx, statement)
			return err
		}, dir, tls)
		cloned := time.Now()
		if err := errors.Join(err, db.Close(), scratch.Kill()); err != nil {
			return err
		}
		s.note(figure, time.Since(began).Seconds())
		s.note(alone, cloned.Sub(booted).Seconds())
		return nil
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
			return fmt.Errorf("clone by hand: %w", err)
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
		return fmt.Errorf("make the copy's directory: %w", err)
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
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", filepath.Base(program), err, lastWords(out))
	}
	return nil
}

// lastWords are the end of what a program said.
func lastWords(said []byte) []byte { return said[max(0, len(said)-800):] }

// scratch boots the very scratch server that resilver clones into.
func (s *site) scratch(ctx context.Context) (*private.Server, *sql.DB, error) {
	program, uid, gid := s.c.Mysqld()
	paths := map[string]string{}
	for _, name := range []string{"basedir", "plugin_dir", "lc_messages_dir", "character_sets_dir"} {
		path, err := s.replica.Value(ctx, "SELECT @@global."+name)
		if err != nil {
			return nil, nil, err
		}
		paths[name] = path
	}
	server, err := private.Scratch(ctx, private.Options{
		Program: private.Program{Prefix: []string{program}, UID: uint32(uid), GID: uint32(gid)},
		Paths:   paths, Area: s.area, BootTimeout: bootDeadline, Logger: slog.New(slog.DiscardHandler),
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
