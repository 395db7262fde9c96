package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"resilver/cmd/internal/install"
)

// prepareDirectories creates the directories that a read-only image or a new volume lacks, and makes mysqld the owner of
// those that it writes to. If mysqld cannot own its socket's directory, the socket moves to fallbackSocket.
func (n *node) prepareDirectories(fallbackSocket string) error {
	if err := os.MkdirAll(n.cfg.StateDir, 0o700); err != nil {
		return fmt.Errorf("create state_dir: %w", err)
	}

	s := n.server
	protected := []string{n.cfg.StateDir, filepath.Dir(n.cfg.Admin.Socket), runDir, "/tmp", "/var/tmp", "/var/log"}
	if err := s.grantDirectory(s.datadir, 0o750, protected); err != nil {
		return fmt.Errorf("cannot make mysqld the owner of the datadir: %w; use a dedicated directory, such as --datadir=%s", err, defaultDatadir)
	}

	// Some file systems refuse these changes. mysqld may still run there, so neither failure stops the container.
	if err := s.chownDatadir(); err != nil {
		n.opts.Logger.Warn("cannot make mysqld the owner of the files in the datadir", "error", err)
	}
	if err := restrictWrites(s.datadir); err != nil {
		n.opts.Logger.Warn("the datadir is world-writable, so this node cannot be provisioned or rebuilt", "error", err,
			"cure", "run `chmod o-w` on the directory that is mounted at "+s.datadir+", or use a named volume")
	}

	if err := n.prepareSocketDirectory(fallbackSocket, protected); err != nil {
		return err
	}
	if err := s.preparePIDDirectory(protected); err != nil {
		return fmt.Errorf("create the directory of mysqld's pid file: %w; use --pid-file with a directory in /run", err)
	}
	return nil
}

// preparePIDDirectory creates the directory of mysqld's pid file if it is missing. That happens if a tmpfs is mounted
// at /run, and hides the directory that the image has there. protected lists the paths that mysqld's user must not get
// control of.
func (s *server) preparePIDDirectory(protected []string) error {
	dir := filepath.Dir(s.pidFile)
	_, err := os.Stat(dir)
	if !filepath.IsAbs(dir) || !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return s.grantDirectory(dir, 0o755, protected)
}

// prepareSocketDirectory makes sure that mysqld can create its socket, if necessary by making mysqld's user the owner
// of the socket's directory. That is refused if the directory contains a protected path or another user's files. The
// socket then moves to fallbackSocket, with a symlink at the configured path.
func (n *node) prepareSocketDirectory(fallbackSocket string, protected []string) error {
	s := n.server
	dir := filepath.Dir(s.socket)
	if info, err := os.Stat(dir); err == nil && info.IsDir() && info.Mode()&0o002 != 0 {
		return nil // mysqld can already write to a world-writable directory such as /tmp
	}
	grantErr := s.grantDirectory(dir, 0o755, protected)
	if grantErr == nil {
		return nil
	}

	if err := s.grantDirectory(filepath.Dir(fallbackSocket), 0o755, protected); err != nil {
		return fmt.Errorf("cannot make mysqld the owner of the socket directory: %w; use --socket with a dedicated directory", grantErr)
	}
	linkErr := linkSocket(s.socket, fallbackSocket)
	n.opts.Logger.Warn("moved mysqld's socket because its directory is shared", "from", s.socket, "to", fallbackSocket,
		"reason", grantErr.Error(), "linked", linkErr == nil, "cure", "specify the new path with --socket")

	s.socket = fallbackSocket
	s.addedOptions = append(s.addedOptions, "--socket="+fallbackSocket)
	return nil
}

// linkSocket creates a symlink at the configured path of the socket, so that clients still find it there. It replaces
// a socket or symlink that an earlier start of the container has left.
func linkSocket(configuredPath, actualPath string) error {
	dir, err := install.RealPath(filepath.Dir(configuredPath))
	if err != nil {
		return err
	}

	link := filepath.Join(dir, filepath.Base(configuredPath))
	if info, err := os.Lstat(link); err == nil && info.Mode()&(fs.ModeSocket|fs.ModeSymlink) != 0 {
		_ = os.Remove(link)
	}
	return os.Symlink(actualPath, link)
}

// grantDirectory creates dir if necessary, and makes mysqld's user its owner. It refuses if dir is or contains one of
// the protected paths, because an owner can replace everything below a directory. For the same reason it refuses if dir
// holds another user's files, unless dir is a datadir. It does nothing if mysqld's user already owns dir.
func (s *server) grantDirectory(dir string, mode fs.FileMode, protected []string) error {
	dir, err := install.RealPath(dir)
	if err != nil {
		return err
	}
	if info, err := os.Stat(dir); err == nil && s.owns(info) {
		return nil
	}

	for _, path := range protected {
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			path = resolved
		}
		if strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/") {
			return fmt.Errorf("owning %s would give it control of %s", dir, path)
		}
	}

	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, mode); err != nil {
		return err
	}
	if os.Geteuid() != 0 { // only root can change the owner
		return nil
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		info, err := entry.Info()
		isForeign := err != nil || !s.owns(info)
		if isForeign && entry.Name() != "lost+found" && !isDatadir(dir) {
			return fmt.Errorf("%s contains %s, which mysqld does not own", dir, entry.Name())
		}
	}
	return os.Lchown(dir, int(s.UID), int(s.GID))
}

// owns reports whether mysqld's user owns the file.
func (s *server) owns(info fs.FileInfo) bool { return info.Sys().(*syscall.Stat_t).Uid == s.UID }

// accountTables are the files that hold the accounts on MySQL and on MariaDB.
var accountTables = []string{"mysql.ibd", "mysql/user.frm"}

// isDatadir reports whether dir contains an account table. An entry named mysql would not prove it, because /var/lib
// and /etc have one too.
func isDatadir(dir string) bool {
	return slices.ContainsFunc(accountTables, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}
