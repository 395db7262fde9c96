package sandbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/asuser"
)

const (
	roleServe      = "restore"
	clientFileName = "client.cnf"

	serveStallTimeout     = 5 * time.Minute
	serveStatementTimeout = 30 * time.Second
)

// ServeOptions describes a temporary mysqld from which an operator reads a restored backup. It needs no live server.
type ServeOptions struct {
	Flavor  string // mysql or mariadb
	Version string // of the binary
	// CommandLine names the binary and the datadir's owner. Its Args are the options that the data needs, such as its page
	// size. No option file is read.
	CommandLine CommandLine
	// FileOptions, if set, reach the server in an option file of its own, because they may contain passwords.
	FileOptions []string
	// Settings, if set, are those of the backup's primary. CommandLine.Args override them.
	Settings *model.DataSettings
	// Paths may name the directories of the installation, such as plugin_dir. The binary's defaults apply otherwise.
	Paths map[string]string
	// KeyFile, if set, is MySQL's keyring or MariaDB's key file. KeyPasswordFile holds the password of the latter, if it has
	// one. The server gets copies, which are deleted as soon as it has started.
	KeyFile, KeyPasswordFile string
	Logger                   *slog.Logger
}

// Served is a running, read-only mysqld on a restored backup. It listens only on a socket that other users cannot reach.
type Served struct {
	*Server
	// ClientFile is an option file with the login. Only the user of this process can read it.
	ClientFile string
	home       *serveHome
	password   secret.Secret
}

// ErrUnreadable means that a server has started, but cannot decrypt all tables with the given keys.
var ErrUnreadable = errors.New("the keys do not decrypt the data")

// Serve starts a read-only mysqld on datadir, with a login that needs none of the data's passwords. If the data is
// encrypted, it checks that every table can be read. The caller must call [Served.Stop]. After a [ServerError], the log
// that it names is kept.
func Serve(ctx context.Context, opts ServeOptions, datadir string) (*Served, error) {
	home, err := newServeHome(opts)
	if err != nil {
		return nil, err
	}
	password := secret.New(rand.Text())

	server, err := home.start(ctx, datadir, mysql.ReaderAccountSQL(opts.Flavor, password))
	err = errors.Join(err, home.removeKeys())
	if _, hasLog := errors.AsType[*ServerError](err); hasLog && ctx.Err() == nil {
		return nil, errors.Join(err, home.keepLog())
	}

	served := &Served{Server: server, ClientFile: filepath.Join(home.path, clientFileName), home: home, password: password}
	if err == nil {
		err = server.whileRunning(ctx, served.check)
	}
	if err == nil {
		// The protocol keeps a host in ~/.mylogin.cnf from sending the client to another server.
		login := fmt.Sprintf("[client]\nprotocol=socket\nsocket=\"%s\"\nuser=%s\npassword=%s\n", server.Socket(), mysql.ReaderUser, password.Reveal())
		err = asuser.With(home.path, func(dir *asuser.Dir) error { return dir.Write(clientFileName, []byte(login), 0o600) })
	}
	if err != nil {
		return nil, errors.Join(err, served.Stop(context.WithoutCancel(ctx)))
	}
	return served, nil
}

// start starts the server on datadir, with initSQL as its init file. The options override all others.
func (h *serveHome) start(ctx context.Context, datadir string, initSQL secret.Secret, options ...string) (*Server, error) {
	spec, err := h.launchSpec(ctx, datadir)
	if err != nil {
		return nil, err
	}
	spec.work.outerDatadir = datadir

	if err := spec.work.root.Write(initFileName, []byte(initSQL.Reveal()), 0o600); err != nil {
		spec.work.close()
		return nil, err
	}
	spec.argv = slices.Concat(spec.argv, options, []string{"--init-file=" + spec.work.root.Join(initFileName)})
	return startAndWait(ctx, spec)
}

func (h *serveHome) engine() *engine {
	if h.Flavor == mariaDB.flavor {
		return &mariaDB
	}
	return &mySQL
}

// noOptionFileOptions returns what a server on a backup needs in place of option files, whatever the backup.
func (e *engine) noOptionFileOptions() []string {
	if e.flavor == mariaDB.flavor {
		return []string{"--skip-log-bin"}
	}
	return []string{"--persisted-globals-load=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--secure-file-priv=NULL"}
}

// launchSpec returns how to start an isolated server on datadir.
func (h *serveHome) launchSpec(ctx context.Context, datadir string) (launchSpec, error) {
	engine := h.engine()
	options := engine.noOptionFileOptions()
	install := h.installMySQL
	if h.Flavor == mariaDB.flavor {
		install = h.installMariaDB
	}
	keyOptions, err := install(ctx)
	if err != nil {
		return launchSpec{}, fmt.Errorf("prepare the temporary mysqld: %w", err)
	}

	firstOptions, err := h.firstOptions()
	if err != nil {
		return launchSpec{}, err
	}

	work, err := openWorkDir(h.area(), roleServe, datadir, h.CommandLine)
	if err != nil {
		return launchSpec{}, err
	}
	for _, name := range slices.Sorted(maps.Keys(engine.outputPaths)) {
		options = append(options, formatOption(name, work.paths.resolve(engine.outputPaths[name])))
	}

	if h.FileOptions != nil {
		for _, name := range slices.Sorted(maps.Keys(engine.pluginOutputPaths)) {
			options = append(options, formatOption("loose_"+name, work.paths.resolve(engine.pluginOutputPaths[name])))
		}
	}

	work.timeZone = os.Getenv("TZ") // lets an operator supply the zone that a backup lacks
	settings, err := work.useSettings(h.Settings)
	if err != nil {
		work.close()
		return launchSpec{}, err
	}

	// A dump needs the largest packets, and may wait long for a slow reader.
	argv := h.CommandLine.argv(firstOptions, settings,
		[]string{"--max-allowed-packet=1G", "--net-write-timeout=86400"},
		withoutDroppedOptions(h.CommandLine.Args), keyOptions, options, engine.isolationOptions())
	return launchSpec{role: roleServe, work: work, argv: argv, stallTimeout: serveStallTimeout, logger: h.Logger}, nil
}

func (s *Served) connect() (*mysql.Server, error) {
	return mysql.Open(mysql.Options{Socket: s.Socket(), User: mysql.ReaderUser, Password: s.password, Timeout: serveStatementTimeout, Logger: s.logger})
}

// DumpHazards returns what a dump from the server would get wrong.
func (s *Served) DumpHazards(ctx context.Context) (mysql.DumpHazards, error) {
	db, err := s.connect()
	if err != nil {
		return mysql.DumpHazards{}, err
	}
	defer func() { _ = db.Disconnect() }()
	return db.DumpHazards(ctx)
}

// check fails unless the login works and the keys, if any, decrypt every table. A server starts in either case.
func (s *Served) check(ctx context.Context) error {
	db, err := s.connect()
	if err != nil {
		return err
	}
	defer func() { _ = db.Disconnect() }()

	settings, err := db.Variables(ctx, "read_only")
	if err != nil {
		return fmt.Errorf("log in to the temporary mysqld: %w; it logged: %s", err, FailureSummary(s.logTail()))
	}
	if settings["read_only"] == "OFF" {
		return fmt.Errorf("the temporary mysqld is not read-only; it logged: %s", FailureSummary(s.logTail()))
	}

	if s.home.KeyFile == "" {
		return nil
	}
	err = db.CheckTablesReadable(ctx)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return err
}

// Stop shuts the server down, and removes its socket, login and log. If the server has failed, the log is kept.
func (s *Served) Stop(ctx context.Context) error {
	if s.Server != nil {
		if err := s.Shutdown(ctx); err != nil {
			return errors.Join(err, s.home.keepLog())
		}
	}
	return s.home.remove()
}

// CheckKeyFile fails unless MariaDB can load opts.KeyFile, which needs the right password. It needs no data, and so cannot
// tell whether these are the right keys.
func CheckKeyFile(ctx context.Context, opts ServeOptions) error {
	home, err := newServeHome(opts)
	if err != nil {
		return err
	}
	defer func() { _ = home.remove() }()

	spec, err := home.launchSpec(ctx, home.area())
	if err != nil {
		return err
	}
	spec.argv = append(spec.argv, "--bootstrap", "--skip-innodb", "--default-storage-engine=Aria")
	server, err := runUntilExit(ctx, spec, "load the key file in")
	if err != nil {
		return err
	}
	if server.Wait() != nil {
		return errors.New(home.withOriginalPaths(FailureSummary(server.finalLog)))
	}
	return nil
}
