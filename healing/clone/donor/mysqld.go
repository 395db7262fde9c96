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

	"resilver/healing/clone/tool"
	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// CloneAccount is the account that CLONE copies through; it is known by the
// system user that dials for it, and has BACKUP_ADMIN alone.
const CloneAccount = "resilver_clone"

// ServerInfo is the server as a backup finds it.
type ServerInfo struct {
	Flavor        string // mysql | mariadb
	VersionNumber int    // 10.11.18 is 101118
	Socket        string
	Datadir       string
	Args          []string // its command line
	UID, GID      uint32   // the datadir's owner, whom the tool runs as
	Replica       bool     // it has a source
	Writable      bool
	Applying      bool  // its applier runs
	Bytes         int64 // of its data, an estimate; 0: unknown
}

// Mysqld is this node's server.
type Mysqld struct {
	SQL     *mysql.Server
	Service service.Service
	Socket  string
	OSUser  func() string // whom tunnels are dialled as
	Bytes   func() int64  // of its data, an estimate; 0: unknown
	Tools   *tool.Finder
}

// Dial connects as OSUser, which has no right but to be copied from.
func (m *Mysqld) Dial(ctx context.Context) (net.Conn, error) {
	if err := service.MayConnect(ctx, m.Service); err != nil {
		return nil, err
	}
	return DialAs(ctx, m.OSUser(), m.Socket)
}

// BackupState implements [Server].
func (m *Mysqld) BackupState(ctx context.Context) (mysql.BackupState, error) {
	return m.SQL.BackupState(ctx)
}

// Info looks at the server. A right that is missing is an error: it would show
// only at the end of the copy.
func (m *Mysqld) Info(ctx context.Context) (ServerInfo, error) {
	obs := m.SQL.Observe(ctx)
	if !obs.Reachable {
		return ServerInfo{}, errors.New(obs.Err)
	}
	if obs.Flavor == "mariadb" {
		lacks, err := m.SQL.MissingForDonor(ctx, Account(obs))
		if err != nil {
			return ServerInfo{}, err
		}
		if len(lacks) > 0 {
			return ServerInfo{}, fmt.Errorf("%w: %s", model.ErrNoDonor, strings.Join(lacks, "; "))
		}
		// The tool would wait for its end in the middle of the copy.
		held, err := m.SQL.Blockers(ctx)
		if err != nil {
			return ServerInfo{}, err
		}
		if len(held) > 0 {
			return ServerInfo{}, fmt.Errorf("the server is locked by %s", held[0])
		}
	}
	if full := obs.WhyNoCloneConnections(); full != "" {
		return ServerInfo{}, errors.New("the server " + full)
	}
	return m.serverInfo(ctx, obs)
}

func (m *Mysqld) serverInfo(ctx context.Context, obs state.Observation) (ServerInfo, error) {
	paths, err := m.SQL.Paths(ctx)
	if err != nil {
		return ServerInfo{}, err
	}
	p, err := service.FindProcess(ctx, service.ProcessLocator{Datadir: obs.Datadir, Home: service.DataHomeDir(obs.Datadir, paths), Socket: m.Socket, PIDFile: paths["pid_file"], Listener: m.SQL.ListenerPID})
	if err != nil {
		return ServerInfo{}, err
	}
	defer p.Close()
	program, err := p.CommandLine()
	if err != nil {
		return ServerInfo{}, err
	}
	src := obs.Source()
	return ServerInfo{
		Flavor: obs.Flavor, VersionNumber: obs.VersionNumber, Socket: m.Socket, Datadir: obs.Datadir, Args: program.Args,
		UID: p.UID, GID: p.GID, Replica: len(obs.Sources) > 0, Writable: obs.Writable(), Bytes: m.Bytes(),
		Applying: src != nil && src.Applier.Running == state.ThreadRunning,
	}, nil
}

// MissingPrerequisites says why the server, as just observed, cannot be copied from: rights of
// the account, or a tool, or option files that spoil a backup. Whether the tool's
// version fits is asked when a backup is to be made.
func (m *Mysqld) MissingPrerequisites(ctx context.Context, obs state.Observation) []string {
	lacks, err := m.SQL.MissingForDonor(ctx, Account(obs))
	if err != nil {
		lacks = append(lacks, "cannot determine whether it supports CLONE: "+err.Error())
	}
	if obs.Flavor != "mariadb" {
		return lacks // CLONE is there
	}
	if live, err := m.serverInfo(ctx, obs); err != nil {
		lacks = append(lacks, "cannot determine whether a backup tool can clone it: "+err.Error())
	} else if err := checkMariabackup(ctx, m.Tools, live); err != nil {
		lacks = append(lacks, err.Error())
	}
	return lacks
}

func checkMariabackup(ctx context.Context, tools *tool.Finder, live ServerInfo) error {
	_, err := tools.Find(tool.Mariabackup)
	if err == nil {
		_, err = readOptionFileArgs(ctx, tools, live)
	}
	return err
}

// Account is the account that a server is copied through: on MariaDB it has the
// name of the system user that the tool runs as, the datadir's owner.
func Account(obs state.Observation) string {
	if obs.Flavor != "mariadb" {
		return CloneAccount
	}
	if info, err := os.Stat(obs.Datadir); err == nil {
		return userName(info.Sys().(*syscall.Stat_t).Uid)
	}
	return ""
}

// userName is empty where the system has no such user.
func userName(uid uint32) string {
	u, err := user.LookupId(strconv.FormatUint(uint64(uid), 10))
	if err != nil {
		return ""
	}
	return u.Username
}
