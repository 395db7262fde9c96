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

// prepareDirectories makes those that a read-only image, or a new volume, lacks, and gives the server
// its own. A socket whose directory cannot be given moves to spare.
func (n *node) prepareDirectories(spare string) error {
	if err := os.MkdirAll(n.cfg.StateDir, 0o700); err != nil {
		return fmt.Errorf("create state_dir: %w", err)
	}
	s := n.server
	kept := []string{n.cfg.StateDir, filepath.Dir(n.cfg.Admin.Socket), runDir, "/tmp", "/var/tmp", "/var/log"}
	if err := s.grantDirectory(s.datadir, 0o750, kept); err != nil {
		return fmt.Errorf("cannot make mysqld the owner of the datadir: %w; use a dedicated directory, such as --datadir=%s", err, defaultDatadir)
	}
	// Some file systems refuse these changes. mysqld may run there all the same, so neither stops the container.
	if err := s.takeOverData(); err != nil {
		n.opts.Logger.Warn("cannot make mysqld the owner of the files in the datadir", "error", err)
	}
	if err := restrictWrites(s.datadir); err != nil {
		n.opts.Logger.Warn("the datadir is world-writable, so this node cannot be provisioned or rebuilt", "error", err,
			"cure", "run `chmod o-w` on the directory that is mounted at "+s.datadir+", or use a named volume")
	}
	if err := n.prepareSocketDirectory(spare, kept); err != nil {
		return err
	}
	if err := s.preparePIDDirectory(kept); err != nil {
		return fmt.Errorf("create the directory of mysqld's pid file: %w; use --pid-file with a directory in /run", err)
	}
	return nil
}

// preparePIDDirectory creates the directory of the pid file if it is missing. A tmpfs at /run hides the image's own.
func (s *server) preparePIDDirectory(kept []string) error {
	dir := filepath.Dir(s.pidFile)
	if _, err := os.Stat(dir); !filepath.IsAbs(dir) || !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return s.grantDirectory(dir, 0o755, kept)
}

// prepareSocketDirectory lets mysqld create its socket, and moves the socket to spare if its directory is shared.
func (n *node) prepareSocketDirectory(spare string, kept []string) error {
	s := n.server
	dir := filepath.Dir(s.socket)
	if info, err := os.Stat(dir); err == nil && info.IsDir() && info.Mode()&0o002 != 0 {
		return nil // as /tmp: it can make its socket there as it is
	}
	refused := s.grantDirectory(dir, 0o755, kept)
	if refused == nil {
		return nil
	}
	if err := s.grantDirectory(filepath.Dir(spare), 0o755, kept); err != nil {
		return fmt.Errorf("cannot make mysqld the owner of the socket directory: %w; use --socket with a dedicated directory", refused)
	}
	linked := linkSocket(s.socket, spare)
	n.opts.Logger.Warn("moved mysqld's socket because its directory is shared", "from", s.socket, "to", spare,
		"reason", refused.Error(), "linked", linked == nil, "cure", "specify the new path with --socket")
	s.socket, s.addedOptions = spare, append(s.addedOptions, "--socket="+spare)
	return nil
}

// linkSocket has clients find the socket where it was named, also after a restart of the container.
func linkSocket(named, socket string) error {
	dir, err := install.RealPath(filepath.Dir(named))
	if err != nil {
		return err
	}
	named = filepath.Join(dir, filepath.Base(named))
	if info, err := os.Lstat(named); err == nil && info.Mode()&(fs.ModeSocket|fs.ModeSymlink) != 0 {
		_ = os.Remove(named)
	}
	return os.Symlink(socket, named)
}

// grantDirectory makes a directory the server's. Its owner can replace whatever lies below, so it must
// neither be nor lie above one of kept, nor hold what is another's.
func (s *server) grantDirectory(dir string, mode fs.FileMode, kept []string) error {
	dir, err := install.RealPath(dir)
	if err != nil {
		return err
	}
	if info, err := os.Stat(dir); err == nil && s.owns(info) {
		return nil
	}
	for _, other := range kept {
		if real, err := filepath.EvalSymlinks(other); err == nil {
			other = real
		}
		if strings.HasPrefix(other+"/", strings.TrimSuffix(dir, "/")+"/") {
			return fmt.Errorf("owning %s would give it control of %s", dir, other)
		}
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, mode); err != nil || os.Geteuid() != 0 {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if info, err := e.Info(); (err != nil || !s.owns(info)) && e.Name() != "lost+found" && !isDatadir(dir) {
			return fmt.Errorf("%s contains %s, which mysqld does not own", dir, e.Name())
		}
	}
	return os.Lchown(dir, int(s.UID), int(s.GID))
}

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
