package restoredir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/asuser"
)

// Host is what the sidecar last knew about this host's mysqld. It is the zero value on a host without a sidecar.
type Host struct{ Last mysqld.LastSeen }

// LastSeen implements [mysqld.LastSeenReader].
func (h *Host) LastSeen() (mysqld.LastSeen, error) { return h.Last, nil }

// Owner returns the user to whom restored data belongs. If this process is root, that is the named user, or else the owner
// of the live datadir, or else mysql. Without any of them, and for all other users, it is this process's own.
func (h *Host) Owner(name string) (asuser.Owner, error) {
	self := asuser.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	if name != "" {
		owner, err := lookUp(name)
		if err == nil && self.UID != 0 && owner.UID != self.UID {
			err = errors.New("only root can restore for another user: use sudo")
		}
		return owner, err
	}
	if self.UID != 0 {
		return self, nil
	}

	if live, err := datadir.Inspect(h.Last.Datadir); h.Last.Datadir != "" && err == nil && live.UID != 0 {
		return asuser.Owner{UID: live.UID, GID: live.GID}, nil
	}
	if owner, err := lookUp("mysql"); err == nil {
		return owner, nil
	}
	return self, nil
}

func lookUp(name string) (asuser.Owner, error) {
	account, err := user.Lookup(name)
	if err != nil {
		return asuser.Owner{}, err
	}
	uid, uidErr := strconv.ParseUint(account.Uid, 10, 32)
	gid, gidErr := strconv.ParseUint(account.Gid, 10, 32)
	return asuser.Owner{UID: uint32(uid), GID: uint32(gid)}, errors.Join(uidErr, gidErr)
}

// CheckReachable fails unless a mysqld that runs as owner can get to the directory.
func (t *Target) CheckReachable(owner asuser.Owner) error {
	if owner.UID == 0 {
		return errors.New("mysqld does not run as root, and this host has no user mysql: name an unprivileged user with --user")
	}
	err := asuser.RunAs(owner.UID, owner.GID, func() error {
		_, err := os.Stat(t.Path)
		return err
	})
	if err != nil {
		return fmt.Errorf("mysqld's user (uid %d) cannot enter %s: choose another directory, such as --to /var/tmp/restore", owner.UID, filepath.Dir(t.Path))
	}
	return nil
}

// FindServer returns how to run a temporary mysqld on the backup, without its keys. It uses the given binary, or else the
// first that fits among this host's mysqld and the installed ones.
func (h *Host) FindServer(ctx context.Context, m *backup.Manifest, binary string, owner asuser.Owner) (sandbox.ServeOptions, error) {
	candidates := h.installedServers()
	if binary != "" {
		path, err := exec.LookPath(binary)
		if err == nil || errors.Is(err, exec.ErrDot) {
			path, err = filepath.Abs(path)
		}
		if err != nil {
			return sandbox.ServeOptions{}, fmt.Errorf("--mysqld: %w", err)
		}
		candidates = []sandbox.ServeOptions{{CommandLine: sandbox.CommandLine{Prefix: []string{path}}}}
	}

	var problems []string
	for _, server := range candidates {
		server.Flavor = m.Flavor
		server.CommandLine.UID, server.CommandLine.GID, server.CommandLine.Args = owner.UID, owner.GID, m.MysqldOptions()
		err := checkFits(ctx, server.CommandLine, m)
		if err == nil {
			return server, nil
		}
		problems = append(problems, err.Error())
	}
	if len(problems) == 0 {
		problems = []string{"this host has no mysqld"}
	}
	return sandbox.ServeOptions{}, fmt.Errorf("backup %s is from %s %s, but %s: install %s, or name its mysqld with --mysqld PATH",
		m.ID, series.Engine(m.Flavor), m.ServerVersion, strings.Join(problems, ", and "), series.Name(m.Flavor, sandbox.VersionNumber(m.ServerVersion)))
}

// installedServers returns this host's mysqld, followed by the binaries in PATH and in the places that packages use.
func (h *Host) installedServers() (servers []sandbox.ServeOptions) {
	var seen []string
	add := func(prefix []string, paths map[string]string) {
		if binary, err := filepath.EvalSymlinks(prefix[len(prefix)-1]); err == nil && !slices.Contains(seen, binary) {
			seen = append(seen, binary)
			servers = append(servers, sandbox.ServeOptions{CommandLine: sandbox.CommandLine{Prefix: prefix}, Paths: paths})
		}
	}

	if prefix := h.Last.CommandLine.Prefix; len(prefix) > 0 && filepath.IsAbs(prefix[0]) {
		add(prefix, h.Last.Paths)
	}
	for _, dir := range []string{"", "/usr/sbin/", "/usr/libexec/"} {
		for _, name := range []string{"mariadbd", "mysqld"} {
			if path, err := exec.LookPath(dir + name); err == nil {
				add([]string{path}, nil)
			}
		}
	}
	return servers
}

// checkFits fails unless a binary has the backup's engine and release series. A later series would upgrade the data.
func checkFits(ctx context.Context, command sandbox.CommandLine, m *backup.Manifest) error {
	flavor, version, err := sandbox.Identify(ctx, command)
	if err != nil {
		return err
	}
	if series.Name(flavor, sandbox.VersionNumber(version)) != series.Name(m.Flavor, sandbox.VersionNumber(m.ServerVersion)) {
		return fmt.Errorf("%s is %s %s", command.Prefix[len(command.Prefix)-1], series.Engine(flavor), version)
	}
	return nil
}

// ClientPrograms returns the server's client and dump programs, as words for a shell.
func ClientPrograms(server sandbox.ServeOptions) (client, dump string) {
	find := func(name string) string {
		if _, err := exec.LookPath(name); err == nil {
			return name
		}
		if path, err := exec.LookPath(filepath.Join(filepath.Dir(server.CommandLine.Prefix[0]), "..", "bin", name)); err == nil {
			return quote.Shell(path)
		}
		return name
	}
	if server.Flavor == "mariadb" {
		return find("mariadb"), find("mariadb-dump")
	}
	return find("mysql"), find("mysqldump")
}
