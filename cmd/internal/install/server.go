package install

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/user"
	"slices"
	"strconv"
	"time"

	"resilver/config/secret"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Server is the mysqld on this host, as inspected through an administrator's account.
type Server struct {
	Process
	User            string   // the system user that runs mysqld
	StartupOptions  []string // options from its option files and its command line
	Persisted       []string // options from SET PERSIST, which override those
	Observation     state.Observation
	Paths           map[string]string
	Variables       map[string]string
	InactivePlugins []string // required plugins that are not loaded

	datadirIsMountPoint bool
	isNewReplica        bool   // the server is empty, and is to become a replica
	plannedServerID     uint32 // the server_id that a new node gets if it still has the package's default
	advertise           string // the node's address if the installation sets up replication on it, else empty
	sql                 *mysql.Server
	logger              *slog.Logger
}

// Login holds the credentials of a MySQL account.
type Login struct {
	User     string
	Password secret.Secret
}

// InspectServer logs in to mysqld and reads everything that an installation needs to know about it. It changes nothing. The
// caller must close the returned server.
func InspectServer(ctx context.Context, p Process, login Login) (*Server, error) {
	logger := slog.New(slog.DiscardHandler)
	db, err := mysql.Open(mysql.Options{
		Socket:    p.Socket,
		User:      login.User,
		Password:  login.Password,
		Timeout:   10 * time.Second,
		Logger:    logger,
		VerifyPID: p.socketOwnerCheck(ctx),
	})
	if err != nil {
		return nil, err
	}

	s := &Server{Process: p, sql: db, logger: logger}
	s.Observation = db.Observe(ctx)
	if !s.Observation.Reachable {
		loginErr := &LoginError{Login: login, Failure: s.Observation.Failure, Reason: s.Observation.Err}
		return nil, errors.Join(loginErr, db.Disconnect())
	}

	// A login from a client option file may be that of a monitoring account.
	if err := db.CheckAdminPrivileges(ctx); err != nil {
		loginErr := &LoginError{Login: login, Failure: state.FailureDenied, Reason: err.Error()}
		return nil, errors.Join(loginErr, db.Disconnect())
	}

	if err := s.readSettings(ctx); err != nil {
		return nil, errors.Join(err, db.Disconnect())
	}
	return s, nil
}

// LoginError means that the administrator cannot log in to the server or inspect it.
type LoginError struct {
	Login
	Failure state.ProbeFailure
	Reason  string
}

func (e *LoginError) Error() string {
	if e.Failure == state.FailureUnsupported {
		return e.Reason
	}
	return fmt.Sprintf("cannot connect to mysqld as %s: %s", e.User, e.Reason)
}

// readSettings reads the server's paths, variables, plugins, system user and startup options into s.
func (s *Server) readSettings(ctx context.Context) (err error) {
	if s.Paths, err = s.sql.PathVariables(ctx); err != nil {
		return err
	}
	dir, _ := datadir.Inspect(s.Observation.Datadir) // checkDirectoryLayout reports the error
	s.datadirIsMountPoint = dir.MountPoint

	s.Variables, err = s.sql.Variables(ctx, "gtid_mode", "enforce_gtid_consistency", "server_id", "binlog_format",
		"sync_binlog", "master_info_repository", "bind_address", "report_host", "skip_networking", "port")
	if err != nil {
		return err
	}
	if s.InactivePlugins, err = s.sql.InactivePlugins(ctx); err != nil {
		return err
	}

	owner, err := user.LookupId(strconv.FormatUint(uint64(s.uid), 10))
	if err != nil {
		return fmt.Errorf("find the user that mysqld runs as: %w", err)
	}
	s.User = owner.Username

	options, err := mysqld.ReadStartOptions(ctx, mysqld.Host{}, s.commandLine(), dir.Ref)
	s.StartupOptions = slices.Concat(options.Files, options.Args)
	s.Persisted = options.Persisted
	return err
}

// Close closes the connections to the server.
func (s *Server) Close() error { return s.sql.Disconnect() }

// IsReplica reports whether the server has a replication source.
func (s *Server) IsReplica() bool { return len(s.Observation.Sources) > 0 }

func (s *Server) isMariaDB() bool { return s.Observation.Flavor == "mariadb" }

// engineName returns the product name for messages.
func (s *Server) engineName() string {
	if s.isMariaDB() {
		return "MariaDB"
	}
	return "MySQL"
}

// ReplicaCount returns the number of connected replicas, or 0 if the server is itself a replica.
func (s *Server) ReplicaCount() int {
	if s.Observation.Source() != nil {
		return 0
	}
	return len(s.Observation.Attached)
}

// String summarizes the server in one line.
func (s *Server) String() string {
	role := "no replication source"
	if source := s.Observation.Source(); source != nil {
		role = "replica of " + source.Host
	} else if s.ReplicaCount() > 0 {
		role = fmt.Sprintf("primary of %d replicas", s.ReplicaCount())
	}

	manager := "not managed by systemd"
	if s.Unit != "" {
		manager = "managed by " + s.Unit
	}
	return fmt.Sprintf("%s %s, %s, data in %s, %s", s.engineName(), s.Observation.Version, role, s.Observation.Datadir, manager)
}
