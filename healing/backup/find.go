package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"resilver/config"
	"resilver/healing/backup/store"
	"resilver/watchdog/sys/stall"
)

var (
	// ErrNotFound means that there is no such backup. It is also fs.ErrNotExist.
	ErrNotFound error = notFoundError{}
	// ErrDamaged means that a backup's data does not match its manifest, or that the manifest is invalid.
	ErrDamaged = errors.New("the backup is damaged")

	errUnknownVersion = errors.New("this release cannot read the backup's format")
	errUnparsable     = errors.New("not the expected JSON")
)

type notFoundError struct{}

func (notFoundError) Error() string        { return "no such backup" }
func (notFoundError) Is(target error) bool { return target == fs.ErrNotExist }

// Backup is a backup in a store or a directory.
type Backup struct {
	Manifest
	repo *Repository
	dir  string // its directory in the store: the ID, unless an operator has renamed or copied it

	findings []finding
}

// Location returns the backup's directory, such as /mnt/backups/ID or s3://bucket/prefix/ID.
func (b *Backup) Location() string { return strings.TrimSuffix(b.repo.String(), "/") + "/" + b.dir }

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
// parse, and those whose archive is missing or has the wrong size.
func (r *Repository) List(ctx context.Context) ([]*Backup, error) {
	dirs, err := r.listDirs(ctx, "")
	if err != nil {
		return nil, err
	}
	return r.listIn(ctx, dirs)
}

// listIn is like [Repository.List], for directories that have already been listed.
func (r *Repository) listIn(ctx context.Context, dirs map[string]contents) ([]*Backup, error) {
	backups, err := r.loadAll(ctx, dirs)
	return slices.DeleteFunc(backups, func(b *Backup) bool { return b.checkSize(dirs[b.dir]) != nil }), err
}

// contents maps the names of the objects in a backup's directory to their sizes.
type contents map[string]int64

func (c contents) has(name string) bool {
	_, found := c[name]
	return found
}

// listDirs returns the contents of the store's directories that begin with prefix.
func (r *Repository) listDirs(ctx context.Context, prefix string) (map[string]contents, error) {
	objects, err := r.store.List(ctx, store.Range{Prefix: prefix})
	dirs := map[string]contents{}
	for _, object := range objects {
		if dir, name, nested := strings.Cut(object.Name, "/"); nested {
			if dirs[dir] == nil {
				dirs[dir] = contents{}
			}
			dirs[dir][name] = object.Size
		}
	}
	return dirs, err
}

func (r *Repository) listDir(ctx context.Context, dir string) (contents, error) {
	dirs, err := r.listDirs(ctx, dir+"/")
	return dirs[dir], err
}

// loadAll returns the backups in dirs whose manifests are valid, newest first.
func (r *Repository) loadAll(ctx context.Context, dirs map[string]contents) (backups []*Backup, _ error) {
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if !dirs[dir].has(manifestName) {
			continue
		}
		switch b, err := r.load(ctx, dir); {
		case err == nil:
			if b.findings, err = r.readFindings(ctx, dir, dirs[dir]); err != nil {
				return nil, err
			}
			backups = append(backups, b)
		case !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrDamaged) && !errors.Is(err, errUnknownVersion):
			return nil, err
		}
	}
	sortNewestFirst(backups)
	return backups, nil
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
		b.findings, err = r.readFindings(ctx, dir, objects)
	}
	return b, err
}

// load reads and checks the manifest in dir.
func (r *Repository) load(ctx context.Context, dir string) (*Backup, error) {
	b := &Backup{repo: r, dir: dir}
	err := r.readJSON(ctx, dir+"/"+manifestName, maxManifestBytes, &b.Manifest)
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
	case objects[b.Archive.Name] != b.Archive.Bytes:
		return damaged("%s has %d bytes instead of %d", b.Archive.Name, objects[b.Archive.Name], b.Archive.Bytes)
	}
	return nil
}

// readJSON decodes the object name into value. The error is errUnparsable if the object was read but is not valid.
func (r *Repository) readJSON(ctx context.Context, name string, maxBytes int64, value any) error {
	object, err := r.store.Open(ctx, name)
	if err != nil {
		return err
	}
	defer object.Close()

	data, err := io.ReadAll(io.LimitReader(object, maxBytes))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, value); err != nil {
		return fmt.Errorf("%w: %w", errUnparsable, err)
	}
	return nil
}

// createJSON stores value as the new object name.
func (r *Repository) createJSON(ctx context.Context, name string, value any) error {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	return r.store.Create(ctx, name, bytes.NewReader(append(data, '\n')), int64(len(data))+1)
}

// resolve returns path without symbolic links. Its mount may hang.
func resolve(ctx context.Context, path string) (string, error) {
	return stall.Call(ctx, "resolve "+path, store.StallTimeout, func(context.Context, func()) (string, error) {
		return filepath.EvalSymlinks(path)
	})
}
