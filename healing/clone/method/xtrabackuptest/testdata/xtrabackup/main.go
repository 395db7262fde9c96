// This program stands in for Percona's xtrabackup 8.0 and 8.4. It rejects the command lines and accounts that the
// real tool rejects, and writes the same files beside the data, the same last line and the same exit statuses. It also
// fails if the real tool would contact Percona. Its backup is real and consistent, but MySQL's CLONE LOCAL makes it.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	_ "github.com/go-sql-driver/mysql"
)

// release is the version that it reports, set by the linker.
var release string

// The options of the real tool that resilver and its tests use. Any other is rejected.
var (
	flags          = flag.NewFlagSet("xtrabackup", flag.ContinueOnError)
	version        = flags.Bool("version", false, "")
	backup         = flags.Bool("backup", false, "")
	prepare        = flags.Bool("prepare", false, "")
	stream         = flags.String("stream", "", "")
	socket         = flags.String("socket", "", "")
	user           = flags.String("user", "", "")
	datadir        = flags.String("datadir", "", "")
	target         = flags.String("target-dir", "", "")
	noVersionCheck = flags.Bool("no-version-check", false, "")
	_              = flags.String("host", "", "")
	_              = flags.Uint("open-files-limit", 0, "")
	_              = flags.String("defaults-file", "", "")
	_              = flags.String("defaults-extra-file", "", "")
	_              = flags.String("defaults-group-suffix", "", "")
	_              = flags.Bool("no-defaults", false, "")
	_              = flags.Bool("slave-info", false, "")
	_              = flags.Uint("parallel", 1, "")
	_              = flags.Uint("throttle", 0, "")
	_              = flags.Uint64("use-memory", 0, "")
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintf(os.Stderr, "2026-01-01T00:00:00.000000-00:00 0 [ERROR] [MY-011825] [Xtrabackup] %v\n", err)
		os.Exit(1)
	}
	if !*version {
		fmt.Fprintln(os.Stderr, "2026-01-01T00:00:00.000000-00:00 0 [Note] [MY-011825] [Xtrabackup] completed OK!")
	}
}

func run(args []string) error {
	for i, arg := range args {
		name, _, _ := strings.Cut(arg, "=")
		if i > 0 && (name == "--defaults-file" || name == "--defaults-extra-file" || name == "--no-defaults") {
			return fmt.Errorf("%s is not the first argument", name)
		}
		args[i] = strings.Replace(arg, "--loose-", "--", 1)
	}
	if err := flags.Parse(args); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "xtrabackup version %[1]s-1 based on MySQL server %[1]s Linux (x86_64) (revision id: 00000000)\n", release)

	switch {
	case flags.NArg() > 0:
		return fmt.Errorf("unknown argument %q", flags.Arg(0))
	case *version:
		return nil
	case *backup == *prepare:
		return errors.New("use exactly one of --backup and --prepare")
	case *target == "":
		return errors.New("the default --target-dir is not writable")
	case *prepare:
		return applyLog(*target)
	case *stream != "xbstream":
		return fmt.Errorf("invalid stream format %q", *stream)
	case !*noVersionCheck:
		return errors.New("the real tool would contact Percona for its version check")
	}
	return takeBackup(context.Background())
}

// takeBackup copies the server's data with CLONE LOCAL, adds the metadata files that the real tool writes, and streams
// the result to standard output.
func takeBackup(ctx context.Context) error {
	db, err := sql.Open("mysql", *user+"@unix("+*socket+")/?interpolateParams=true")
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	lock, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	if err := checkServer(ctx, lock); err != nil {
		return err
	}

	// The real tool follows the redo log instead, and blocks no writes.
	if _, err := lock.ExecContext(ctx, "FLUSH TABLES WITH READ LOCK"); err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	var binlog, gtids, basename, index string
	var position int64
	err = lock.QueryRowContext(ctx, `SELECT local->>'$.binary_log_file', local->>'$.binary_log_position', local->>'$.gtid_executed',
		@@log_bin_basename, @@log_bin_index FROM performance_schema.log_status`).Scan(&binlog, &position, &gtids, &basename, &index)
	if err != nil {
		return fmt.Errorf("read the position: %w", err)
	}
	dir := filepath.Join(*target, "clone")
	if _, err := db.ExecContext(ctx, "CLONE LOCAL DATA DIRECTORY = ?", dir); err != nil {
		return fmt.Errorf("copy: %w", err)
	}
	if _, err := lock.ExecContext(ctx, "UNLOCK TABLES"); err != nil {
		return fmt.Errorf("unlock: %w", err)
	}

	binlogPath := filepath.Join(filepath.Dir(basename), binlog)
	events, err := os.ReadFile(binlogPath)
	if err != nil {
		return err
	}
	for name, text := range map[string]string{
		binlog:                   string(events[:position]),
		filepath.Base(index):     binlogPath + "\n",
		"xtrabackup_binlog_info": fmt.Sprintf("%s\t%d\t%s\n", binlog, position, strings.ReplaceAll(gtids, "\n", "")),
		"xtrabackup_checkpoints": checkpoints("full-backuped"),
		"xtrabackup_info":        "server_version = " + release + "\n",
		"backup-my.cnf": "[mysqld]\ninnodb_checksum_algorithm=crc32\ninnodb_data_file_path=ibdata1:12M:autoextend\n" +
			"innodb_undo_directory=./\nserver_uuid=00000000-0000-0000-0000-000000000001\nmaster_key_id=0\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o640); err != nil {
			return err
		}
	}
	return send(dir)
}

// checkServer fails if the real tool would lack a privilege, or would copy another directory than the server's.
func checkServer(ctx context.Context, conn *sql.Conn) error {
	for _, statement := range []string{
		"SHOW ENGINE INNODB STATUS",
		"SHOW REPLICA STATUS",
		"SELECT * FROM performance_schema.keyring_component_status",
		"SELECT * FROM performance_schema.replication_group_members",
		"LOCK INSTANCE FOR BACKUP",
		"FLUSH NO_WRITE_TO_BINLOG BINARY LOGS",
		"FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS",
		"UNLOCK INSTANCE",
	} {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}

	var globalGrant, serverDatadir string
	if err := errors.Join(
		conn.QueryRowContext(ctx, "SHOW GRANTS").Scan(&globalGrant),
		conn.QueryRowContext(ctx, "SELECT @@datadir").Scan(&serverDatadir),
	); err != nil {
		return err
	}
	if !strings.Contains(globalGrant, "LOCK TABLES") {
		return errors.New("the account lacks LOCK TABLES, which Percona's manual requires")
	}
	if *datadir != "" && filepath.Clean(*datadir) != filepath.Clean(serverDatadir) {
		return fmt.Errorf("--datadir is %s, but the server has %s", *datadir, serverDatadir)
	}
	return nil
}

// send writes a directory's files to standard output as a stream, using the xbstream that is installed beside this
// program.
func send(dir string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{"-c"}
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			args = append(args, strings.TrimPrefix(path, dir+"/"))
		}
		return err
	})
	if err != nil {
		return err
	}
	pack := exec.Command(filepath.Join(filepath.Dir(self), "xbstream"), args...)
	pack.Dir, pack.Stdout, pack.Stderr = dir, os.Stdout, os.Stderr
	return pack.Run()
}

// applyLog imitates --prepare: it checks the backup's metadata files, and marks the backup as prepared.
func applyLog(target string) error {
	path := filepath.Join(target, "xtrabackup_checkpoints")
	is, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if string(is) != checkpoints("full-backuped") && string(is) != checkpoints("full-prepared") {
		return fmt.Errorf("this target is not a backup: %q", is)
	}
	if _, err := os.Stat(filepath.Join(target, "xtrabackup_info")); err != nil {
		return err
	}
	options, err := os.ReadFile(filepath.Join(target, "backup-my.cnf"))
	if err != nil {
		return err
	}
	if !strings.Contains(string(options), "\nserver_uuid=") {
		return errors.New("backup-my.cnf lacks server_uuid")
	}

	// CLONE leaves this directory empty, and a stream knows only files.
	if err := os.MkdirAll(filepath.Join(target, "mysql"), 0o750); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(checkpoints("full-prepared")), 0o640)
}

// checkpoints returns the content of xtrabackup_checkpoints for a backup_type.
func checkpoints(kind string) string {
	return "backup_type = " + kind + "\nfrom_lsn = 0\nto_lsn = 20000000\nlast_lsn = 20000000\nflushed_lsn = 20000000\nredo_memory = 0\nredo_frames = 0\n"
}
