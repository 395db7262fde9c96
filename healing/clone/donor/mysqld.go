package donor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"time"

	"resilver/healing/clone/tool"
	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// CloneAccount is the account that CLONE uses on the donor. It is authenticated by the connecting system user, and has
// only BACKUP_ADMIN.
const CloneAccount = "resilver_clone"

// ServerInfo describes the server at the start of a backup.
type ServerInfo struct {
	Flavor         string // mysql | mariadb
	VersionNumber  int    // 10.11.18 is 101118
	Socket         string
	Datadir        string
	IgnoredDirs    []string  // what mariadb-backup skips: ignore_db_dirs, and the directories that are not schemas
	SurveyedAt     time.Time // when IgnoredDirs held no readable table
	Args           []string  // mysqld's command line
	UID, GID       uint32    // the datadir's owner, as whom the tool runs
	IsReplica      bool      // the server has a replication source
	Writable       bool
	ApplierRunning bool  // the SQL thread is running
	Bytes          int64 // the estimated size of the data; 0 if unknown
}

// Mysqld implements [Server] for the local mysqld.
type Mysqld struct {
	SQL     *mysql.Server
	Service service.Service
	Socket  string
	OSUser  func() string // returns the system user as whom tunnels connect
	Bytes   func() int64  // returns the estimated size of the data; 0 if unknown
	Tools   *tool.Finder
}

// Dial connects to mysqld's socket as the system user OSUser, whose database account may only clone the server. It
// fails instead if the connection would make systemd start a stopped mysqld.
func (m *Mysqld) Dial(ctx context.Context) (net.Conn, error) {
	if err := service.MayConnect(ctx, m.Service); err != nil {
		return nil, err
	}
	return DialAs(ctx, m.OSUser(), m.Socket)
}

// BackupState reads MariaDB's redo log position and size, and whether a lock blocks DDL.
func (m *Mysqld) BackupState(ctx context.Context) (mysql.BackupState, error) {
	return m.SQL.BackupState(ctx)
}

// DecodeFileNames converts names of schemas and tables from MariaDB's file name encoding.
func (m *Mysqld) DecodeFileNames(ctx context.Context, names []string) ([]string, error) {
	return m.SQL.DecodeFileNames(ctx, names)
}

// Info checks that a backup can run now, and describes the server.
func (m *Mysqld) Info(ctx context.Context) (ServerInfo, error) {
	obs := m.SQL.Observe(ctx)
	if !obs.Reachable {
		return ServerInfo{}, errors.New(obs.Err)
	}

	if obs.Flavor == "mariadb" {
		if err := m.checkPrivilegesAndLocks(ctx, obs); err != nil {
			return ServerInfo{}, err
		}
	}
	if reason := obs.WhyNoCloneConnections(); reason != "" {
		return ServerInfo{}, errors.New("the server " + reason)
	}

	server, err := m.serverInfo(ctx, obs)
	if err != nil {
		return ServerInfo{}, err
	}
	survey, err := m.SQL.SurveyDatadir(ctx)
	if err != nil {
		return ServerInfo{}, err
	}
	if len(survey.Obstacles) > 0 {
		return ServerInfo{}, fmt.Errorf("%w: %s", model.ErrNoDonor, survey.Obstacles[0])
	}

	server.IgnoredDirs = append(server.IgnoredDirs, survey.Foreign...)
	server.SurveyedAt = survey.At
	return server, nil
}

// checkPrivilegesAndLocks returns an error if the backup account lacks a privilege, or another session holds a lock
// that would block the backup. mariadb-backup itself would notice both late: the privilege only at the end of the
// backup, and the lock midway.
func (m *Mysqld) checkPrivilegesAndLocks(ctx context.Context, obs state.Observation) error {
	missing, err := m.SQL.MissingForDonor(ctx, AccountName(obs))
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		return fmt.Errorf("%w: %s", model.ErrNoDonor, strings.Join(missing, "; "))
	}

	blockers, err := m.SQL.Blockers(ctx)
	if err != nil {
		return err
	}
	if len(blockers) > 0 {
		return fmt.Errorf("the server is locked by %s", blockers[0])
	}
	return nil
}

// serverInfo returns what a backup needs to know about the local server. That comes from obs, the result of a probe,
// and from the owner and command line of the mysqld process.
func (m *Mysqld) serverInfo(ctx context.Context, obs state.Observation) (ServerInfo, error) {
	paths, err := m.SQL.PathVariables(ctx)
	if err != nil {
		return ServerInfo{}, err
	}

	process, err := service.FindProcess(ctx, service.ProcessLocator{
		Datadir:     obs.Datadir,
		DataHomeDir: service.DataHomeDir(obs.Datadir, paths),
		Socket:      m.Socket,
		PIDFile:     paths["pid_file"],
		Listener:    m.SQL.ListenerPID,
	})
	if err != nil {
		return ServerInfo{}, err
	}
	defer process.Close()
	commandLine, err := process.CommandLine()
	if err != nil {
		return ServerInfo{}, err
	}

	source := obs.Source()
	return ServerInfo{
		Flavor:         obs.Flavor,
		VersionNumber:  obs.VersionNumber,
		Socket:         m.Socket,
		Datadir:        obs.Datadir,
		IgnoredDirs:    strings.Split(paths["ignore_db_dirs"], ","),
		Args:           commandLine.Args,
		UID:            process.UID,
		GID:            process.GID,
		IsReplica:      len(obs.Sources) > 0,
		Writable:       obs.Writable(),
		Bytes:          m.Bytes(),
		ApplierRunning: source != nil && source.Applier.Running == state.ThreadRunning,
	}, nil
}

// MissingPrerequisites lists why the server cannot be a donor: missing privileges, a missing tool, or option files that
// would spoil a backup. The tool's version is checked only when a backup is requested.
func (m *Mysqld) MissingPrerequisites(ctx context.Context, obs state.Observation) []string {
	missing, err := m.SQL.MissingForDonor(ctx, AccountName(obs))
	if err != nil {
		missing = append(missing, "cannot determine whether it supports CLONE: "+err.Error())
	}
	if obs.Flavor != "mariadb" {
		return missing // CLONE needs no external tool
	}

	server, err := m.serverInfo(ctx, obs)
	if err != nil {
		return append(missing, "cannot determine whether a backup tool can clone it: "+err.Error())
	}
	if err := checkMariabackup(ctx, m.Tools, server); err != nil {
		return append(missing, err.Error())
	}
	return missing
}

// checkMariabackup checks that mariadb-backup is installed, and that the option files pass it no forbidden option.
func checkMariabackup(ctx context.Context, tools *tool.Finder, server ServerInfo) error {
	if _, err := tools.Find(tool.Mariabackup); err != nil {
		return err
	}
	_, err := readOptionFileArgs(ctx, tools, server)
	return err
}

// AccountName returns the database account that a clone uses on this donor. On MariaDB, the backup tool runs as the
// system user that owns the datadir, and the account has that user's name. The result is "" if that user is unknown.
func AccountName(obs state.Observation) string {
	if obs.Flavor != "mariadb" {
		return CloneAccount
	}
	if info, err := os.Stat(obs.Datadir); err == nil {
		return userName(info.Sys().(*syscall.Stat_t).Uid)
	}
	return ""
}

// ActiveAccount returns the MySQL account through which this node's server is being cloned, or "" if the node is not a
// donor now. It also returns "" if that account is root, which is the case if mysqld runs as root. Ordinary clients may
// log in as root too, so that name would not identify the clone's sessions.
func ActiveAccount(node string, lease *model.LeaseInfo, obs state.Observation) string {
	if lease == nil || lease.Donor != node {
		return ""
	}
	if account := AccountName(obs); account != "root" {
		return account
	}
	return ""
}

// userName returns the name of a system user, or "" if there is no such user.
func userName(uid uint32) string {
	u, err := user.LookupId(strconv.FormatUint(uint64(uid), 10))
	if err != nil {
		return ""
	}
	return u.Username
}

// MissingDataReasons describes why this replica may lack data that the primary has, for a peer that looks for a donor.
// found holds the results of the background checks.
func (m *Mysqld) MissingDataReasons(ctx context.Context, found []state.Condition) (reasons []string) {
	// The conditions are repeated as text, because a sidecar of an older release has no other way to learn of them.
	for _, condition := range found {
		reasons = append(reasons, condition.Detail())
	}

	skipErrors, err := m.SQL.SkipErrorsSetting(ctx)
	if err != nil {
		reasons = append(reasons, "cannot determine whether it skips replication errors: "+err.Error())
	}
	if skipErrors != "" {
		reasons = append(reasons, "its SQL thread skips errors, so it may lack rows: "+skipErrors)
	}
	return reasons
}
