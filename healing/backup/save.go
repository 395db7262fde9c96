package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// cleanupTimeout limits the clean-up after a failure or a cancellation. Expire removes what remains.
const cleanupTimeout = 10 * time.Second

// Save stores everything in dir as the backup m.ID. dir is an absolute path without symbolic links, and must not change
// meanwhile. Save fills in m's version, sizes, files and archive, and Taken if it is zero. It puts the commands that
// open the archive before m.Restore. The error is fs.ErrExist if the ID is taken.
//
// progress may be nil. It gets uncompressed bytes, from another goroutine.
func (r *Repository) Save(ctx context.Context, dir string, m Manifest, progress func(done, total int64)) (_ *Backup, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("save backup %s: %w", m.ID, err)
		}
	}()

	if err := r.describe(ctx, dir, &m); err != nil {
		return nil, err
	}
	dirs, err := r.listDirs(ctx)
	if err != nil {
		return nil, err
	}
	if dirs.backups[m.ID].has(manifestName) {
		return nil, fmt.Errorf("%s/%s: %w", r, m.ID, fs.ErrExist)
	}
	if err := r.checkPlaintextIn(ctx, dirs, m.Node, m.ClusterID); err != nil {
		return nil, err
	}
	// Expire runs only after a success, which never comes if killed uploads have filled the store. It reports a failure
	// of this clean-up when it tries again.
	_ = r.removeLeftovers(ctx, dirs.backups, m.ClusterID, time.Now())

	claim, err := r.keepMarker(ctx, m.ID, uploadPrefix, marker{ClusterID: m.ClusterID, Reason: "upload by " + m.Node}, uploadLifetime)
	if err != nil {
		return nil, err
	}
	b := &Backup{Manifest: m, repo: r, dir: m.ID}
	err = b.upload(ctx, dir, progress)
	claim.stopRenewing()

	cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	// The marker stays if anything else does, so that Expire knows whose it is.
	if err == nil || b.discard(cleanupCtx, err) {
		claim.remove(cleanupCtx)
	}
	if err != nil {
		return nil, err
	}
	return b, nil
}

// describe completes m with the files in dir.
func (r *Repository) describe(ctx context.Context, dir string, m *Manifest) error {
	if m.ID == "" || path.Base(m.ID) != m.ID {
		return errors.New("the ID is not a valid directory name")
	}
	m.Version, m.Archive, m.Files, m.FilesSHA256, m.Bytes = VersionArchive, nil, nil, "", 0
	if m.Taken.IsZero() {
		m.Taken = state.StampOf(time.Now())
	}

	unpack := "zstd -dc " + archiveName + " | tar -x"
	if r.Encrypts() {
		unpack = "age -d -i IDENTITY_FILE " + encryptedName + " | zstd -dc | tar -x"
	}
	m.Restore = slices.Concat([]string{
		"Verify the archive: jq -r '.archive | .sha256 + \"  \" + .name' manifest.json | sha256sum -c",
		"Unpack data/ and the full manifest into an empty directory: " + unpack + " -C DIR",
	}, m.Restore)

	err := walk(ctx, dir, func(e entry) error {
		if e.IsFile() {
			m.Files = append(m.Files, datadir.BackupFile{Path: e.path, Bytes: e.Size, Sparse: e.IsSparse()})
			m.Bytes += e.Size
		}
		return nil
	})
	if m.FileCount = len(m.Files); err == nil && m.FileCount == 0 {
		return fmt.Errorf("%s contains no files", dir)
	}
	return err
}

// upload stores the archive and then the manifest. It sets b.Archive as soon as the archive exists.
func (b *Backup) upload(ctx context.Context, dir string, progress func(done, total int64)) error {
	r, full := b.repo, b.Manifest
	encrypted := r.Encrypts()

	// Incompressible data grows slightly, and tar adds headers and padding to each file.
	sizeHint := full.Bytes + full.Bytes/100 + int64(full.FileCount+1)*4096
	archive, err := r.createArchive(ctx, b.dir, archiveNameFor(encrypted), sizeHint, func(ctx context.Context, w io.Writer) error {
		return r.pack(ctx, w, dir, full, progress)
	})
	if err != nil {
		return err
	}

	b.Archive = archive
	b.Files = nil
	if b.Settings != nil { // they are large for a listing, and can name tables
		b.Settings = &model.DataSettings{Unrecorded: b.Settings.Unrecorded}
	}
	if encrypted {
		b.Events = nil
		b.Incomplete, b.MemoryTables = b.Incomplete.WithoutNames(), b.MemoryTables.WithoutNames()
	}
	objects, err := r.listDir(ctx, b.dir)
	if err != nil {
		return err
	}
	if err := b.checkSize(objects); err != nil {
		return err
	}
	return r.createJSON(ctx, b.dir+"/"+manifestName, b.Manifest)
}

// createArchive stores what write yields as the object name in dir, and describes it.
func (r *Repository) createArchive(ctx context.Context, dir, name string, sizeHint int64, write func(context.Context, io.Writer) error) (*Archive, error) {
	writeCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	reader, writer := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		writer.CloseWithError(write(writeCtx, writer))
	}()

	stored := newHashingReader(reader)
	if err := r.store.Create(ctx, dir+"/"+name, stored, sizeHint); err != nil {
		cancel()
		reader.CloseWithError(err)
		select {
		case <-written:
		case <-time.After(time.Second): // the local disk hangs
		}
		return nil, err
	}
	return &Archive{Name: name, Bytes: stored.bytes, SHA256: stored.checksum(), Encrypted: r.Encrypts()}, nil
}

// discard removes what a failed upload has stored, and reports whether nothing of it remains.
func (b *Backup) discard(ctx context.Context, failure error) bool {
	r := b.repo
	if b.Archive != nil {
		// A request that has failed may still have created the manifest.
		return r.store.Delete(ctx, b.dir+"/"+manifestName) == nil && r.deleteData(ctx, b.dir) == nil
	}
	// If the name was taken, what is unfinished belongs to the process that took it.
	if !errors.Is(failure, fs.ErrExist) && r.deleteUnfinished(ctx, b.dir) != nil {
		return false
	}
	// An archive that is there now may be another process's, so it is left to Expire.
	objects, err := r.listDir(ctx, b.dir)
	return err == nil && (objects.has(manifestName) || !objects.has(archiveName) && !objects.has(encryptedName))
}
