package container

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// restrictWrites removes other users' write permission from a world-writable datadir. The official mysql image gives
// its volumes mode 1777, and bind mounts often have 777. With either mode, any user could put files among those of a
// clone. So a rebuild would be refused, by the safety check named "staging-place".
func restrictWrites(datadir string) error {
	info, err := os.Stat(datadir)
	if err != nil || info.Mode()&0o002 == 0 {
		return err
	}
	return os.Chmod(datadir, info.Mode()&^(fs.ModeSticky|0o002))
}

// chownDatadir makes mysqld's user the owner of data that was written under another uid, on the host or by another
// image. The official entrypoints do this at every start, but resilver runs them only to initialize a datadir.
//
// It does nothing if mysqld's user already owns the files in accountTables, so an ordinary start does not walk the
// datadir. Those files are changed last, so the next start completes an interrupted run. It also does nothing unless
// this process runs as root.
func (s *server) chownDatadir() error {
	root, err := os.OpenRoot(s.datadir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()

	foreignTables := slices.DeleteFunc(slices.Clone(accountTables), func(name string) bool {
		info, err := root.Lstat(name)
		return err != nil || s.owns(info)
	})
	if len(foreignTables) == 0 || os.Geteuid() != 0 {
		return nil
	}

	err = fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains(foreignTables, name): // the account tables are changed last
			return nil
		case name == "lost+found" && entry.IsDir():
			return fs.SkipDir
		}
		return s.chownEntry(root, name)
	})
	if err != nil {
		return err
	}
	for _, name := range foreignTables {
		err = errors.Join(err, s.chownEntry(root, name))
	}
	return err
}

// chownEntry makes mysqld's user the owner of one entry of the datadir. It follows no symlink. It refuses a file with
// several hard links, because another of its names may be outside the datadir.
func (s *server) chownEntry(root *os.Root, name string) error {
	info, err := root.Lstat(name)
	if err != nil || s.owns(info) {
		return err
	}
	if !info.IsDir() && info.Sys().(*syscall.Stat_t).Nlink > 1 {
		return errors.New(name + " has several hard links: change its owner manually")
	}
	return root.Lchown(name, int(s.UID), int(s.GID))
}
