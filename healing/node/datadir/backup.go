package datadir

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/stall"
)

const (
	// backupDirTimeout limits a short operation on a backup directory, whose mount may hang.
	backupDirTimeout = 15 * time.Second
	// saveStallTimeout is how long SaveBackup may make no progress.
	saveStallTimeout = 10 * time.Minute
)

// BackupFile describes one file of a backup in its manifest.
type BackupFile struct {
	Path   string `json:"path"` // relative to the backup's data directory
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256,omitempty"`
	// Sparse means that the file had holes. An archive stores them as zeros, so that any tar can read it.
	Sparse bool `json:"sparse,omitempty"`
}

// BackupOptions are the arguments of SaveBackup. The backup is the directory Dir/ID, which contains data/ and
// manifest.json.
type BackupOptions struct {
	Dir       Ref // the result of ResolveBackupDir
	ID        string
	Clone     Ref                                // the clone in the staging area
	Exclude   []string                           // files to leave out, in the pattern syntax of ApplyOwnership
	Manifest  func([]BackupFile) ([]byte, error) // returns the content of manifest.json
	MinFree   func(total int64) int64            // bytes to keep free on a file system of that size
	Failpoint func(point string)                 // for crash tests
}

// ResolveBackupDir validates the directory that the operator has named for backups, and returns its Ref. After
// resolving symbolic links, it must be one of the allowed directories or below one. It must exist, and must not be
// world-writable. ResolveBackupDir fails if the directory's mount hangs.
func ResolveBackupDir(path string, allowed []string) (Ref, error) {
	return withinTimeout(path, func() (Ref, error) { return resolveBackupDir(path, allowed) })
}

// withinTimeout returns the result of work on the backup directory at path, or an error after backupDirTimeout. work
// then continues in the background.
func withinTimeout[T any](path string, work func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := work()
		done <- result{value, err}
	}()

	select {
	case r := <-done:
		return r.value, r.err
	case <-time.After(backupDirTimeout):
		var zero T
		return zero, fmt.Errorf("%s: %w for %s: check its mount", path, stall.ErrStalled, backupDirTimeout)
	}
}

func resolveBackupDir(path string, allowed []string) (backupDir Ref, err error) {
	err = withResolvedDir(path, func(dir *asuser.Dir) error {
		containsDir := func(root string) bool {
			resolved, err := filepath.EvalSymlinks(root)
			return err == nil && IsWithin(dir.Path, resolved)
		}
		if !slices.ContainsFunc(allowed, containsDir) {
			return fmt.Errorf("%s is outside the allowed directories: %s", path, strings.Join(allowed, ", "))
		}
		if dir.Mode&0o002 != 0 {
			return fmt.Errorf("%s is world-writable", path)
		}

		backupDir = RefOfDir(dir)
		return nil
	})
	return backupDir, err
}

// CheckBackupDir returns an error if backupDir is inside the datadir or the staging area.
func (s StagingArea) CheckBackupDir(backupDir Ref) error {
	for _, reserved := range []string{s.Live.Path, s.Root} {
		if IsWithin(backupDir.Path, reserved) {
			return fmt.Errorf("%s is inside %s", backupDir.Path, reserved)
		}
	}
	return nil
}

// partialBackupName returns the hidden name that a backup has until it is complete.
func partialBackupName(id string) string { return ".resilver-" + id }

// PartialBackupPath returns the path at which SaveBackup leaves an incomplete backup.
func PartialBackupPath(backupDir Ref, id string) string {
	return filepath.Join(backupDir.Path, partialBackupName(id))
}

// SaveBackup saves the clone in the staging area as a backup, and returns the backup's path. It first deletes the files
// that match opts.Exclude from the clone. The backup gets its final name only after all of it is written and synced. A
// clone on the same file system is moved rather than copied. After an error, the caller must call RemovePartialBackup.
//
// It returns soon after ctx has ended, even if the backup directory's mount hangs.
func (s StagingArea) SaveBackup(ctx context.Context, opts BackupOptions) (string, error) {
	return stall.Call(ctx, "save the backup", saveStallTimeout, func(callCtx context.Context, advance func()) (string, error) {
		observe := func(status stall.Status) {
			advance()
			stall.Report(ctx, status)
		}
		return s.saveBackup(stall.WithObserver(callCtx, observe), opts)
	})
}

// saveBackup may continue after SaveBackup has returned, so it checks ctx before it renames anything.
func (s StagingArea) saveBackup(ctx context.Context, opts BackupOptions) (_ string, err error) {

	if err := errors.Join(CheckID(opts.ID), s.CheckBackupDir(opts.Dir)); err != nil {
		return "", err
	}
	if err := s.ExcludeFromBackup(opts.Clone, opts.Exclude); err != nil {
		return "", err
	}

	err = opts.Dir.With(func(backupDir *asuser.Dir) error {
		self := asuser.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
		partial, err := backupDir.Mkdir(partialBackupName(opts.ID), 0o700, self)
		if err != nil {
			return err
		}
		defer partial.Close()

		err = asuser.With(s.Root, func(staging *asuser.Dir) error { return opts.writeContents(ctx, staging, partial) })
		if err != nil {
			return err
		}

		opts.Failpoint("keep.written")
		if err := context.Cause(ctx); err != nil {
			return err
		}
		return errors.Join(backupDir.Rename(partialBackupName(opts.ID), backupDir, opts.ID), backupDir.Sync())
	})
	return filepath.Join(opts.Dir.Path, opts.ID), err
}

// ExcludeFromBackup deletes the files that match patterns from the clone in the staging area, which must not be in use.
func (s StagingArea) ExcludeFromBackup(clone Ref, patterns []string) error {
	live, err := RefOf(s.Live.Path)
	if err != nil || live.Same(clone) || clone.Path != s.Path(NameNew) {
		return errors.Join(fmt.Errorf("%s is not a staged clone", clone.Path), err)
	}
	if err := clone.With(checkNotInUse); err != nil {
		return err
	}
	return clone.With(func(dir *asuser.Dir) error { return removeMatching(dir, patterns) })
}

// writeContents moves the clone from the staging area to data/ in the backup, or copies it if the backup is on
// another file system. It then writes the manifest, with a checksum of every file.
func (opts BackupOptions) writeContents(ctx context.Context, staging, backup *asuser.Dir) error {
	progress := &copyProgress{ctx: ctx, started: time.Now()}
	defer stall.Report(ctx, stall.Status{})

	var hashed []*hashedFile
	copyOpts := asuser.CopyOptions{As: "data", Sync: true, Tee: func(path string) io.Writer {
		file := &hashedFile{Hash: sha256.New(), path: path}
		hashed = append(hashed, file)
		return io.MultiWriter(file, progress)
	}}

	if err := context.Cause(ctx); err != nil {
		return err
	}
	err := staging.Rename(NameNew, backup, copyOpts.As)
	switch {
	case err == nil:
		// Without a destination, Copy only reads the files, which computes their checksums.
		err = errors.Join(staging.Sync(), backup.Copy(ctx, copyOpts.As, copyOpts))
	case errors.Is(err, unix.EXDEV):
		if err := CheckSpace(staging, []string{NameNew}, backup.Path, opts.MinFree); err != nil {
			return err
		}
		copyOpts.To = backup
		err = staging.Copy(ctx, NameNew, copyOpts)
	}
	if err != nil {
		return err
	}

	var files []BackupFile
	for _, file := range hashed {
		files = append(files, BackupFile{Path: file.path, Bytes: file.bytes, SHA256: hex.EncodeToString(file.Sum(nil))})
	}
	manifest, err := opts.Manifest(files)
	if err != nil {
		return err
	}

	file, err := backup.CreatePrivate("manifest.json", 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(manifest)
	return errors.Join(err, file.Sync(), file.Close(), backup.Sync())
}

// copyProgress is an io.Writer that reports the number of bytes written to it to the stall detector.
type copyProgress struct {
	ctx     context.Context
	started time.Time
	bytes   int64
}

// Write adds len(b) to the bytes copied so far, and reports the total to the stall detector. It does not store b.
func (p *copyProgress) Write(b []byte) (int, error) {
	p.bytes += int64(len(b))
	stall.Report(p.ctx, stall.Status{
		Activity: "saving the backup",
		Bytes:    p.bytes,
		Elapsed:  time.Since(p.started),
		Advanced: true,
	})
	return len(b), nil
}

// hashedFile is an io.Writer that computes the checksum and the size of one file.
type hashedFile struct {
	hash.Hash
	path  string
	bytes int64
}

func (f *hashedFile) Write(b []byte) (int, error) {
	f.bytes += int64(len(b))
	return f.Hash.Write(b)
}

// RemovePartialBackup removes the incomplete backup that SaveBackup has left, if any. If backupDir has been replaced
// by another directory, it removes nothing and returns ErrDirReplaced. A removal that is slow, or whose mount hangs,
// returns an error and continues in the background.
func RemovePartialBackup(backupDir Ref, id string) (err error) {
	defer wrapError(&err, "remove an unfinished backup")
	_, err = withinTimeout(backupDir.Path, func() (any, error) { return nil, removePartialBackup(backupDir, id) })
	return err
}

func removePartialBackup(backupDir Ref, id string) error {

	current, err := RefOf(backupDir.Path)
	if err := errors.Join(CheckID(id), err); err != nil {
		return err
	}
	if current.Ino != backupDir.Ino {
		return fmt.Errorf("%w: expected %s, found %s", ErrDirReplaced, backupDir, current)
	}

	partial, err := RefOf(PartialBackupPath(backupDir, id))
	if errors.Is(err, os.ErrNotExist) {
		return nil // the backup was completed, or never started
	}
	if err != nil {
		return err
	}
	return partial.remove()
}
