package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"resilver/config"
	"resilver/healing/backup/store"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/stall"
)

var (
	// ErrNotFound means that there is no such backup. It is also fs.ErrNotExist.
	ErrNotFound error = notFoundError{}
	// ErrDamaged means that a backup's data does not match its manifest, or that the manifest is invalid.
	ErrDamaged = errors.New("the backup is damaged")

	errUnknownVersion = errors.New("this release cannot read the backup's format")
)

type notFoundError struct{}

func (notFoundError) Error() string        { return "no such backup" }
func (notFoundError) Is(target error) bool { return target == fs.ErrNotExist }

// Backup is a backup in a store or a directory.
type Backup struct {
	Manifest
	repo *Repository
	dir  string // its directory in the store: the ID, unless an operator has renamed or copied it

	findings        []finding
	isCold          bool       // its archive is in cold storage
	newerUnreadable unreadable // the newest backup after it whose manifest the store refuses to deliver
}

// Location returns the backup's directory, such as /mnt/backups/ID or s3://bucket/prefix/ID.
func (b *Backup) Location() string { return b.repo.location(b.dir) }

// Repository returns the store or directory that holds the backup.
func (b *Backup) Repository() *Repository { return b.repo }

// damaged returns an error that wraps ErrDamaged.
func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

// List returns the backups in backup.store and directly in backup.dirs, newest first. If some of these places cannot be
// read, it returns the backups of the others together with the error.
func List(ctx context.Context, cfg config.Backup) ([]*Backup, error) {
	repos, err := configured(cfg)
	var all []*Backup
	for _, r := range repos {
		backups, listErr := r.List(ctx)
		all, err = append(all, backups...), errors.Join(err, listErr)
	}
	sortNewestFirst(all)
	return all, err
}

// Find returns the backup that ref names: an ID in backup.store or backup.dirs, or the path or s3:// URL of a backup's
// directory. It reads none of the data; see [Backup.CheckReadable].
func Find(ctx context.Context, cfg config.Backup, ref string) (*Backup, error) {
	if strings.Contains(ref, "/") || ref == "." {
		return findByLocation(ctx, cfg, ref)
	}

	repos, failures := configured(cfg)
	var places []string
	for _, r := range repos {
		b, err := r.find(ctx, ref)
		if err == nil {
			return b, nil
		}
		if !errors.Is(err, ErrNotFound) {
			failures = errors.Join(failures, err)
		}
		places = append(places, r.String())
	}
	switch {
	case failures != nil:
		return nil, failures
	case len(places) == 0:
		return nil, fmt.Errorf("%w: %s; neither backup.store nor backup.dirs is set, so give the path of the backup's directory", ErrNotFound, ref)
	}
	return nil, fmt.Errorf("%w: %s is not in %s; run `resilver backup list`", ErrNotFound, ref, strings.Join(places, " or "))
}

func findByLocation(ctx context.Context, cfg config.Backup, location string) (*Backup, error) {
	if rest, isS3 := strings.CutPrefix(location, "s3://"); isS3 {
		rest = filepath.Clean(rest)
		if !strings.Contains(rest, "/") {
			return nil, fmt.Errorf("%w: %s is a bucket; add the backup's directory", ErrNotFound, location)
		}
		cfg.Store = "s3://" + filepath.Dir(rest)
		r, err := Open(cfg)
		if err != nil {
			return nil, err
		}
		return r.find(ctx, filepath.Base(rest))
	}

	dir, err := filepath.Abs(location)
	if err == nil {
		dir, err = resolve(ctx, dir) // the operator has named it, so it may be a link
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s does not exist", ErrNotFound, location)
	}
	if err != nil {
		return nil, err
	}
	return inDir(cfg, filepath.Dir(dir)).find(ctx, filepath.Base(dir))
}

// configured returns the repositories of backup.store and backup.dirs. An error concerns only the store.
func configured(cfg config.Backup) (repos []*Repository, err error) {
	if cfg.Store != "" {
		var r *Repository
		if r, err = Open(cfg); err == nil {
			repos = append(repos, r)
		}
	}
	for _, dir := range cfg.Dirs {
		r := inDir(cfg, dir)
		if !slices.ContainsFunc(repos, func(other *Repository) bool { return other.String() == r.String() }) {
			repos = append(repos, r)
		}
	}
	return repos, err
}

// List returns the backups of all clusters in the store, newest first. It leaves out those whose manifest it cannot
// read or parse, and those whose archive is missing or has the wrong size.
func (r *Repository) List(ctx context.Context) ([]*Backup, error) {
	dirs, err := r.listDirs(ctx)
	if err != nil {
		return nil, err
	}
	backups, _, err := r.listIn(ctx, dirs.backups)
	return backups, err
}

// listIn is like [Repository.List], for directories that have already been listed.
func (r *Repository) listIn(ctx context.Context, dirs map[string]contents) ([]*Backup, []unreadable, error) {
	backups, refused, err := r.loadAll(ctx, dirs)
	return slices.DeleteFunc(backups, func(b *Backup) bool { return b.checkSize(dirs[b.dir]) != nil }), refused, err
}

// unreadable is a directory of the store that is left out of a listing.
type unreadable struct {
	dir string
	err error
}

// loadAll returns the backups in dirs whose manifests are valid, newest first, and those whose manifests the store refuses
// to deliver. If it refuses all, that is no fault of single objects, and so an error.
func (r *Repository) loadAll(ctx context.Context, dirs map[string]contents) (backups []*Backup, refused []unreadable, _ error) {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(dirs)), func(dir string) bool { return !dirs[dir].has(manifestName) })
	var denied error
	for i, read := range readEach(names, func(dir string) (*Backup, error) { return r.loadListed(ctx, dir, dirs[dir]) }) {
		switch err := read.err; {
		case err == nil:
			backups = append(backups, read.value)
		case errors.Is(err, fs.ErrPermission):
			refused = append(refused, unreadable{names[i], err})
			if !dirs[names[i]][manifestName].IsCold {
				denied = err
			}
		case !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrDamaged) && !errors.Is(err, errUnknownVersion):
			return nil, nil, err
		}
	}
	if len(backups) == 0 && denied != nil {
		return nil, nil, denied
	}

	for _, b := range backups {
		for _, u := range refused {
			if began, isID := model.TimeOfID(u.dir); isID && began.After(b.Taken.Time) {
				b.newerUnreadable = u
			}
		}
	}
	sortNewestFirst(backups)
	return backups, refused, nil
}

func sortNewestFirst(backups []*Backup) {
	slices.SortStableFunc(backups, func(a, b *Backup) int { return cmp.Or(b.Taken.Compare(a.Taken.Time), strings.Compare(b.ID, a.ID)) })
}

// find returns the backup in dir, with its findings.
func (r *Repository) find(ctx context.Context, dir string) (*Backup, error) {
	b, err := r.load(ctx, dir)
	if err != nil {
		return nil, err
	}
	objects, err := r.listDir(ctx, dir)
	if err == nil {
		err = b.inspect(ctx, objects)
	}
	return b, err
}

// loadListed is like find, for a directory that has been listed.
func (r *Repository) loadListed(ctx context.Context, dir string, objects contents) (*Backup, error) {
	m, err := readOnce(r.memory, objects[manifestName], func() (Manifest, error) { return r.readOuterManifest(ctx, dir, false) })
	b, err := r.backupOf(dir, m, err)
	if err == nil {
		err = b.inspect(ctx, objects)
	}
	return b, err
}

// inspect notes what the objects in the backup's directory say against it.
func (b *Backup) inspect(ctx context.Context, objects contents) (err error) {
	b.isCold = b.Archive != nil && objects[b.Archive.Name].IsCold
	b.findings, err = b.repo.readFindings(ctx, objects)
	return err
}

// load reads and checks the manifest in dir, without its list of files.
func (r *Repository) load(ctx context.Context, dir string) (*Backup, error) {
	m, err := r.readOuterManifest(ctx, dir, false)
	return r.backupOf(dir, m, err)
}

// backupOf checks the outcome of reading the manifest in dir.
func (r *Repository) backupOf(dir string, m Manifest, err error) (*Backup, error) {
	b := &Backup{Manifest: m, repo: r, dir: dir}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: %s has no %s", ErrNotFound, b.Location(), manifestName)
	case errors.Is(err, errUnparsable):
		err = damaged("%s: %w", manifestName, err)
	case err != nil:
		return nil, err
	case b.Version > VersionArchive:
		err = fmt.Errorf("%w (version %d): upgrade resilver", errUnknownVersion, b.Version)
	case b.Version < VersionDirectory, b.ID == "", b.Taken.IsZero(), (b.Version == VersionArchive) != (b.Archive != nil),
		b.Archive != nil && b.Archive.Name != archiveNameFor(b.Archive.Encrypted):
		err = damaged("%s is incomplete", manifestName)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", b.Location(), err)
	}
	return b, nil
}

// checkSize returns an error unless the backup's archive is among objects and has the size in the manifest.
func (b *Backup) checkSize(objects contents) error {
	switch {
	case b.Archive == nil:
		return nil
	case !objects.has(b.Archive.Name):
		return damaged("%s is missing", b.Archive.Name)
	case objects[b.Archive.Name].Size != b.Archive.Bytes:
		return damaged("%s has %d bytes instead of %d", b.Archive.Name, objects[b.Archive.Name].Size, b.Archive.Bytes)
	}
	return nil
}

// resolve returns path without symbolic links. Its mount may hang.
func resolve(ctx context.Context, path string) (string, error) {
	return stall.Call(ctx, "resolve "+path, store.StallTimeout, func(context.Context, func()) (string, error) {
		return filepath.EvalSymlinks(path)
	})
}
