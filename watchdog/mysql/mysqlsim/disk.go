package mysqlsim

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// fullDiskRetry is how long mysqld waits before it repeats a write that has failed with ENOSPC.
const fullDiskRetry = time.Minute

// disk runs a file operation without the lock, and repeats it while the disk is full.
func (s *Server) disk(operation func() error) error { return s.diskNoting(new(bool), operation) }

// diskNoting is disk, and keeps waitsForSpace set while it waits.
func (s *Server) diskNoting(waitsForSpace *bool, operation func() error) error {
	defer func() { *waitsForSpace = false }()
	for {
		err := s.diskOnce(operation)
		if !errors.Is(err, syscall.ENOSPC) || s.listeners == nil { // a server that is starting gives up
			return err
		}
		s.logf("disk is full, waiting for someone to free space: %v", err)
		*waitsForSpace = true
		s.waitUntil(fullDiskRetry, func() bool { return false })
	}
}

func (s *Server) diskOnce(operation func() error) (err error) {
	s.fileOps++
	defer func() {
		s.fileOps--
		if s.dead {
			s.changed.Broadcast()
		}
	}()
	s.unlocked(func() { err = operation() })
	return err
}

// must aborts the server after an I/O error, as mysqld does.
func (s *Server) must(err error) {
	if err != nil {
		s.logf("aborting: %v", err)
		s.abortReason = err
		s.die()
		s.exitIfDead()
	}
}

// path resolves a name that may be relative to the datadir.
func (s *Server) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(s.datadir, name)
}

// readFile returns a file's content, or nil if it does not exist.
func (s *Server) readFile(name string) (content []byte) {
	s.must(s.disk(func() (err error) {
		content, err = os.ReadFile(s.path(name))
		return ignoreNotExist(err)
	}))
	return content
}

func (s *Server) removeFile(name string) {
	s.must(s.disk(func() error { return ignoreNotExist(os.Remove(s.path(name))) }))
}

// replaceFile replaces a file's content atomically and durably.
func (s *Server) replaceFile(name string, content []byte) {
	path := s.path(name)
	s.must(s.disk(func() error {
		if err := writeSynced(path+"~", content); err != nil {
			return err
		}
		if err := os.Rename(path+"~", path); err != nil {
			return err
		}
		return syncDir(filepath.Dir(path))
	}))
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func writeSynced(path string, content []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Sync(), file.Close())
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// appendFile is an open file that grows at its end. Its operations take turns.
type appendFile struct {
	file          *os.File
	size          int64
	busy          bool
	waitsForSpace bool
}

func (f *appendFile) exclusively(s *Server, operation func() error) error {
	s.waitUntil(forever, func() bool { return !f.busy })
	f.busy = true
	err := s.diskNoting(&f.waitsForSpace, operation)
	f.busy = false
	s.changed.Broadcast()
	return err
}

// open opens or creates a file in place of the current one, and cuts it to a size.
func (f *appendFile) open(s *Server, name string, size int64) error {
	err := f.exclusively(s, func() (err error) {
		if f.file != nil {
			_ = f.file.Close()
		}
		if f.file, err = os.OpenFile(s.path(name), os.O_RDWR|os.O_CREATE, 0o640); err != nil {
			return err
		}
		return f.file.Truncate(size)
	})
	f.size = size
	return err
}

func (f *appendFile) append(s *Server, content []byte, sync bool) error {
	err := f.exclusively(s, func() error {
		if _, err := f.file.WriteAt(content, f.size); err != nil || !sync {
			return err
		}
		return f.file.Sync()
	})
	f.size += int64(len(content))
	return err
}

func (f *appendFile) sync(s *Server) error {
	return f.exclusively(s, func() error { return f.file.Sync() })
}
