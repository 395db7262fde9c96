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

// FindServer returns how to run a temporary mysqld on the backup, without its keys. version is that of the server that last
// ran on the data. It uses the given binary, or else this host's mysqld or an installed one. It prefers the data's own
// release series to a later one, which has to upgrade it.
func (h *Host) FindServer(ctx context.Context, m *backup.Manifest, version, binary string, owner asuser.Owner) (sandbox.ServeOptions, error) {
	candidates := h.installedServers()
	if binary != "" {
		server, err := namedServer(binary)
		if err != nil {
			return sandbox.ServeOptions{}, fmt.Errorf("--mysqld: %w", err)
		}
		candidates = []sandbox.ServeOptions{server}
	}

	var later []sandbox.ServeOptions
	var problems []string
	for _, server := range candidates {
		server.CommandLine.UID, server.CommandLine.GID, server.CommandLine.Args = owner.UID, owner.GID, m.MysqldOptions()
		switch err := identify(ctx, &server, m.Flavor, version); {
		case err != nil:
			problems = append(problems, err.Error())
		case series.Of(server.Version) == series.Of(version):
			return server, nil
		default:
			later = append(later, server)
		}
	}
	if len(later) > 0 {
		return later[0], nil
	}

	if len(problems) == 0 {
		problems = []string{"this host has no mysqld"}
	}
	origin := "is from"
	if version != m.ServerVersion {
		origin = "was upgraded to"
	}
	return sandbox.ServeOptions{}, fmt.Errorf("backup %s %s %s %s, but %s: install %s, or name a mysqld of that or the next release series with --mysqld PATH",
		m.ID, origin, series.Engine(m.Flavor), version, strings.Join(problems, ", and "), series.Name(m.Flavor, sandbox.VersionNumber(version)))
}

func namedServer(binary string) (sandbox.ServeOptions, error) {
	path, err := exec.LookPath(binary)
	if err == nil || errors.Is(err, exec.ErrDot) {
		path, err = filepath.Abs(path)
	}
	return sandbox.ServeOptions{CommandLine: sandbox.CommandLine{Prefix: []string{path}}, Paths: sandbox.InstallDirs(path)}, err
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

// identify fills in the server's engine and version. It fails unless that can use or upgrade the data of the given server.
func identify(ctx context.Context, server *sandbox.ServeOptions, flavor, version string) (err error) {
	if server.Flavor, server.Version, err = sandbox.Identify(ctx, server.CommandLine); err != nil {
		return err
	}

	own, ofData := series.Of(server.Version), series.Of(version)
	is := fmt.Sprintf("%s is %s %s", server.CommandLine.Prefix[len(server.CommandLine.Prefix)-1], series.Engine(server.Flavor), server.Version)
	switch {
	case server.Flavor != flavor || own < ofData:
		return errors.New(is)
	case !series.CanOpen(flavor, own, ofData):
		return errors.New(is + ", and an upgrade may not skip a long-term series")
	case own > ofData && flavor == "mariadb":
		_, err = sandbox.FindUpgradeTool(server.CommandLine)
	}
	return err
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
