package swap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/asuser"
)

// External tablespaces (DATA DIRECTORY, general tablespaces) are stored outside the datadir, and those of a clone
// need exactly the donor's paths. MySQL's CLONE writes them to these paths itself, so a temporary mysqld runs with
// each directory's staging area mounted over the directory. A MariaDB backup stores them with the other tables,
// together with a link file that names the path.

const tablespaceSuffix = ".ibd"

// AddTablespaceDirs returns dirs plus the directories of external tablespaces. live holds the paths of the live
// server's tablespaces, and incoming those that the new data needs. It changes nothing on disk. A missing directory
// that only incoming tablespaces need is left out; MakeTablespaceDirs creates it.
//
// It returns a *datadir.LayoutError if the tablespaces cannot be identified or moved, or if an unrelated file
// occupies the path of an incoming one.
func AddTablespaceDirs(staging datadir.StagingArea, dirs []ManagedDir, live, incoming []string) (_ []ManagedDir, err error) {
	defer func() { err = datadir.WrapLayoutError(err) }()

	dirs = slices.Clone(dirs)
	for _, path := range slices.Concat(live, incoming) {
		file, err := locateTablespace(path)
		if err != nil {
			return nil, err
		}
		// The temporary mysqld that runs on a clone must be kept out of file.dir. That is impossible if the datadir or
		// the staging area is below file.dir.
		if datadir.IsWithin(filepath.Dir(staging.Live.Path), file.dir) || datadir.IsWithin(staging.Root, file.dir) {
			return nil, fmt.Errorf("%s contains both external tablespaces and the datadir %s", file.dir, staging.Live.Path)
		}
		if !file.dirExists && !slices.Contains(live, path) {
			if err := checkCanCreateDir(staging, file); err != nil {
				return nil, err
			}
		}
		if !file.dirExists || slices.ContainsFunc(dirs, file.isIn) {
			continue
		}

		found, err := InspectExternalDir(staging, file.dir, nil)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(dirs, func(known ManagedDir) bool { return known.Dir.Same(found.Dir) })
		if i < 0 {
			i = len(dirs)
			dirs = append(dirs, found)
		}
		dirs[i].HasTablespaces = true
	}

	if dirs, err = ClaimTablespaces(dirs, live, incoming); err != nil {
		return nil, err
	}

	// Inspect the directories again, now that it is known which of their files are the server's.
	for i := range dirs {
		if dirs[i].HasTablespaces {
			err = errors.Join(err, dirs[i].inspect())
		}
	}
	return dirs, err
}

// ClaimTablespaces returns a copy of dirs in which each Files field lists exactly the live server's tablespaces in that
// directory. live holds the paths of those tablespaces. incoming holds the paths of the tablespaces that the swap will
// move in. The error is a *datadir.LayoutError if a live tablespace is in none of the directories, or if an unrelated
// file occupies an incoming path.
func ClaimTablespaces(dirs []ManagedDir, live, incoming []string) (_ []ManagedDir, err error) {
	defer func() { err = datadir.WrapLayoutError(err) }()

	dirs = slices.Clone(dirs)
	for i := range dirs {
		dirs[i].Files = nil
	}

	for position, path := range slices.Concat(live, incoming) {
		file, err := locateTablespace(path)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(dirs, file.isIn)
		if i >= 0 && slices.Contains(dirs[i].Files, file.name) {
			continue // already claimed as a live tablespace
		}

		isIncoming := position >= len(live)
		switch {
		case isIncoming:
			if _, err := os.Lstat(filepath.Join(file.dir, file.name)); !errors.Is(err, fs.ErrNotExist) {
				return nil, fmt.Errorf("%s already exists and is not a tablespace of the live server, but the new data needs that path", path)
			}
		case !file.dirExists:
			return nil, fmt.Errorf("the directory of tablespace %s is missing: check that it is mounted", path)
		case i < 0:
			return nil, fmt.Errorf("tablespace %s has appeared in a new external directory", path)
		default:
			dirs[i].Files = append(dirs[i].Files, file.name)
		}
	}
	return dirs, nil
}

// MakeTablespaceDirs creates the missing directories for the tablespaces that a swap will move in. incoming holds the
// paths of those tablespaces. The directories are created as MySQL creates a schema's directory. Any error is a
// *datadir.LayoutError.
func MakeTablespaceDirs(staging datadir.StagingArea, incoming []string) error {
	for _, path := range incoming {
		file, err := locateTablespace(path)
		if err != nil {
			return datadir.WrapLayoutError(err)
		}
		if file.dirExists {
			continue
		}

		err = withParentOfMissingDir(staging, file, func(parent *asuser.Dir) error {
			dir, err := parent.Mkdir(filepath.Base(file.dir), 0o750, staging.Live.Owner)
			dir.Close()
			return err
		})
		if err != nil {
			return datadir.WrapLayoutError(err)
		}
	}
	return nil
}

// checkCanCreateDir returns an error if MakeTablespaceDirs would refuse to create the missing directory of a tablespace.
func checkCanCreateDir(staging datadir.StagingArea, file tablespaceFile) error {
	return withParentOfMissingDir(staging, file, func(*asuser.Dir) error { return nil })
}

// withParentOfMissingDir checks that file.dir, the missing directory of a tablespace, may be created. It then opens the
// parent of file.dir, and passes it to the function do.
func withParentOfMissingDir(staging datadir.StagingArea, file tablespaceFile, do func(parent *asuser.Dir) error) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot create the directory for tablespace %s: %w", filepath.Join(file.dir, file.name), err)
		}
	}()

	parent, err := filepath.EvalSymlinks(filepath.Dir(file.dir))
	if err != nil {
		return err
	}
	if err := checkLocation(staging, datadir.Ref{Path: filepath.Join(parent, filepath.Base(file.dir))}); err != nil {
		return err
	}
	if err := asuser.With(parent, checkWritable); err != nil {
		return err
	}
	return asuser.With(parent, do)
}

// tablespaceFile is the location of an external tablespace.
type tablespaceFile struct {
	dir       string // with symbolic links resolved, if it exists
	name      string
	dirExists bool
}

// isIn reports whether the tablespace file is directly in dir, and dir is marked as holding tablespaces.
func (f tablespaceFile) isIn(dir ManagedDir) bool { return dir.HasTablespaces && dir.Dir.Path == f.dir }

// locateTablespace splits the path of a tablespace outside the datadir into its directory and file name, and resolves
// the symbolic links in the directory. A missing directory is not an error. The path must end in .ibd, which excludes
// undo tablespaces. It must also be absolute, because a relative path would mean another location in the clone.
func locateTablespace(path string) (tablespaceFile, error) {
	if datadir.CheckPath(path) != nil || !strings.HasSuffix(path, tablespaceSuffix) {
		return tablespaceFile{}, fmt.Errorf("cannot swap the external tablespace or table %s: only InnoDB .ibd files at absolute paths are supported", path)
	}

	resolvedDir, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return tablespaceFile{dir: filepath.Dir(path), name: filepath.Base(path)}, nil
	}
	return tablespaceFile{dir: resolvedDir, name: filepath.Base(path), dirExists: true}, err
}

// AcceptStagedTablespaces checks the files that a temporary mysqld has written to the subdirectory new/ of m's staging
// area, and gives them the server's owner. Each file must be one of the clone's external tablespaces; the parameter
// tablespaces lists their paths. Empty directories in new/ are allowed, and are removed. They were mount points, which
// the temporary mysqld needed for other tablespace directories below m's directory.
func (m ManagedDir) AcceptStagedTablespaces(tablespaces []string) error {
	var expected []string
	for _, path := range tablespaces {
		file, err := locateTablespace(path)
		if err != nil {
			return err
		}
		if file.isIn(m) {
			expected = append(expected, file.name)
		}
	}

	return asuser.With(m.IncomingDir(""), func(dir *asuser.Dir) error {
		names, err := dir.Names()
		for _, name := range names {
			if slices.Contains(expected, name) {
				continue
			}
			if dir.RemoveEmpty(name) != nil {
				return fmt.Errorf("%s in %s is not a tablespace of the clone", name, dir.Path)
			}
		}
		return errors.Join(err, dir.ChownTree(context.Background(), m.owner(), expected...), dir.SyncAll())
	})
}

// TablespaceLink is a MariaDB link file (.isl) in a clone. It names the path of an external tablespace. Until
// StageTarget is called, the tablespace itself is stored next to the link file.
type TablespaceLink struct {
	Schema datadir.Ref // the schema's directory in the clone, which holds the link file
	Target string      // the absolute path of the tablespace
}

// A link file is hidden by changing its suffix. mysqld then uses the tablespace next to it, not the one that it names.
const (
	linkSuffix       = ".isl"
	hiddenLinkSuffix = ".isl.resilver"
)

// HideLinks renames all MariaDB link files (.isl) in a clone so that mysqld ignores them, and returns them. A link file
// holds the path of a tablespace outside the datadir. The file at that path belongs to the live server. Without the
// link files, a temporary mysqld on the clone opens the clone's copies of the tablespaces instead.
func HideLinks(clone datadir.Ref) (links []TablespaceLink, err error) {
	err = clone.With(func(root *asuser.Dir) error {
		names, err := root.Names()
		if err != nil {
			return err
		}

		for _, name := range names {
			if entry, _ := root.Stat(name); !entry.IsDir() {
				continue
			}
			err := asuser.With(root.Join(name), func(schema *asuser.Dir) error { return hideSchemaLinks(schema, &links) })
			if err != nil {
				return err
			}
		}
		return nil
	})
	return links, err
}

// hideSchemaLinks validates the MariaDB link files (.isl) in one schema's directory, renames them so that mysqld
// ignores them, and appends them to *links.
func hideSchemaLinks(schema *asuser.Dir, links *[]TablespaceLink) error {
	names, err := schema.Names()
	for _, name := range names {
		table, isLink := strings.CutSuffix(name, linkSuffix)
		if !isLink {
			continue
		}

		text, err := schema.Read(name, datadir.MaxSmallFileBytes)
		if err != nil {
			return err
		}
		link := TablespaceLink{Schema: datadir.RefOfDir(schema), Target: strings.TrimSpace(string(text))}
		if datadir.CheckPath(link.Target) != nil || filepath.Base(link.Target) != table+tablespaceSuffix {
			return fmt.Errorf("%s points to %q, which is not a valid path for its tablespace", schema.Join(name), link.Target)
		}

		if err := schema.Rename(name, schema, table+hiddenLinkSuffix); err != nil {
			return err
		}
		*links = append(*links, link)
	}
	return err
}

// StageTarget moves a tablespace file out of a clone, so that a swap can install it outside the datadir. l is the
// MariaDB link file (.isl) that holds the tablespace's final path. The directory of that path must be one of dirs, and
// the file goes to that directory's staging area. StageTarget then gives the link file its original name again, which
// undoes HideLinks. If the tablespace must be copied to another file system, the function minFree says how many bytes
// must remain free there.
func (l TablespaceLink) StageTarget(dirs []ManagedDir, minFree func(total int64) int64) error {
	file, err := locateTablespace(l.Target)
	i := slices.IndexFunc(dirs, file.isIn)
	if err != nil || i < 0 {
		return errors.Join(fmt.Errorf("the clone has an external tablespace %s that did not exist when the rebuild began", l.Target), err)
	}

	// Narrow a copy of the directory's description to this one file.
	target := dirs[i]
	target.Patterns = nil
	target.Files = []string{file.name}

	return l.Schema.With(func(schema *asuser.Dir) error {
		if _, err := schema.Stat(file.name); err != nil {
			return err
		}
		if err := target.stageEntries(l.Schema, minFree); err != nil {
			return err
		}

		table := strings.TrimSuffix(file.name, tablespaceSuffix)
		return schema.Rename(table+hiddenLinkSuffix, schema, table+linkSuffix)
	})
}
