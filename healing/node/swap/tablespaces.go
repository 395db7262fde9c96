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

const tablespaceSuffix = ".ibd"

// AddTablespaceDirs adds to the parts the directories of tablespaces at paths of their own:
// own are the live server's, wanted those that new data will put at the very
// same paths. It touches nothing. A directory that only wanted needs may be
// missing, and is left out then; see MakeDirs. It fails with a
// *datadir.LayoutError where they could not be told or moved, and where a file that is
// not the server's is where a new one must go.
func AddTablespaceDirs(p datadir.StagingArea, parts []ManagedDir, own, wanted []string) (_ []ManagedDir, err error) {
	defer func() { err = datadir.WrapLayoutError(err) }()
	parts = slices.Clone(parts)
	for _, path := range slices.Concat(own, wanted) {
		at, err := locateTablespace(path)
		if err == nil && (datadir.Within(filepath.Dir(p.Live.Path), at.dir) || datadir.Within(p.Root, at.dir)) { // a private server could not be kept from it
			err = fmt.Errorf("%s contains both external tablespaces and the datadir %s", at.dir, p.Live.Path)
		}
		if err == nil && !at.dirExists && !slices.Contains(own, path) {
			err = withParentOfMissingDir(p, at, func(*asuser.Dir) error { return nil })
		}
		if err != nil {
			return nil, err
		}
		if !at.dirExists || slices.ContainsFunc(parts, at.isIn) {
			continue
		}
		part, err := Find(p, at.dir, nil)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(parts, func(known ManagedDir) bool { return known.Dir.Same(part.Dir) })
		if i < 0 {
			i, parts = len(parts), append(parts, part)
		}
		parts[i].HasTablespaces = true
	}
	if parts, err = ClaimTablespaces(parts, own, wanted); err != nil {
		return nil, err
	}
	for i := range parts {
		if parts[i].HasTablespaces { // once more: now its files are known
			err = errors.Join(err, parts[i].inspect())
		}
	}
	return parts, err
}

// ClaimTablespaces notes which files in the directories are tablespaces of the live
// server's, and none else, and fails with a *datadir.LayoutError where one of them is
// in no directory that is known, or where another's file is where a new one must go.
func ClaimTablespaces(parts []ManagedDir, own, wanted []string) (_ []ManagedDir, err error) {
	defer func() { err = datadir.WrapLayoutError(err) }()
	parts = slices.Clone(parts)
	for i := range parts {
		parts[i].Files = nil
	}
	for n, path := range slices.Concat(own, wanted) {
		at, err := locateTablespace(path)
		i := slices.IndexFunc(parts, at.isIn)
		switch {
		case err != nil:
			return nil, err
		case i >= 0 && slices.Contains(parts[i].Files, at.name):
		case n >= len(own):
			if _, err := os.Lstat(filepath.Join(at.dir, at.name)); !errors.Is(err, fs.ErrNotExist) {
				return nil, fmt.Errorf("%s already exists and is not a tablespace of the live server, but the new data needs that path", path)
			}
		case !at.dirExists:
			return nil, fmt.Errorf("the directory of tablespace %s is missing: check that it is mounted", path)
		case i < 0:
			return nil, fmt.Errorf("tablespace %s has appeared in a new external directory", path)
		default:
			parts[i].Files = append(parts[i].Files, at.name)
		}
	}
	return parts, nil
}

// MakeDirs makes the directories that the wanted tablespaces lack, as MySQL makes that of a schema.
func MakeDirs(p datadir.StagingArea, wanted []string) error {
	for _, path := range wanted {
		at, err := locateTablespace(path)
		if err == nil && !at.dirExists {
			err = withParentOfMissingDir(p, at, func(parent *asuser.Dir) error {
				dir, err := parent.Mkdir(filepath.Base(at.dir), 0o750, p.Live.Owner)
				dir.Close()
				return err
			})
		}
		if err != nil {
			return datadir.WrapLayoutError(err)
		}
	}
	return nil
}

// withParentOfMissingDir has something done in the parent of a missing directory, where that could be made.
func withParentOfMissingDir(p datadir.StagingArea, at tablespaceFile, do func(parent *asuser.Dir) error) error {
	parent, err := filepath.EvalSymlinks(filepath.Dir(at.dir))
	if err == nil {
		err = checkLocation(p, datadir.Ref{Path: filepath.Join(parent, filepath.Base(at.dir))})
	}
	if err == nil {
		err = asuser.With(parent, checkWritable)
	}
	if err == nil {
		err = asuser.With(parent, do)
	}
	if err != nil {
		return fmt.Errorf("cannot create the directory for tablespace %s: %w", filepath.Join(at.dir, at.name), err)
	}
	return nil
}

// tablespaceFile is a tablespace's file: links in the path of its directory are
// resolved.
type tablespaceFile struct {
	dir, name string
	dirExists bool // its directory
}

func (l tablespaceFile) isIn(p ManagedDir) bool { return p.HasTablespaces && p.Dir.Path == l.dir }

// locateTablespace wants a path that a tablespace can have: undo has names of other
// kinds, and a relative path is another one in the copy.
func locateTablespace(path string) (tablespaceFile, error) {
	if datadir.CheckPath(path) != nil || !strings.HasSuffix(path, tablespaceSuffix) {
		return tablespaceFile{}, fmt.Errorf("cannot swap the external tablespace or table %s: only InnoDB .ibd files at absolute paths are supported", path)
	}
	real, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return tablespaceFile{dir: filepath.Dir(path), name: filepath.Base(path)}, nil
	}
	return tablespaceFile{dir: real, name: filepath.Base(path), dirExists: true}, err
}

// Adopt takes the tablespaces that a private server has put into the area's
// new/ for the copy's. Nothing else may be there, but for empty directories,
// on which other areas were mounted.
func (p ManagedDir) Adopt(tablespaces []string) error {
	var files []string
	for _, path := range tablespaces {
		if at, err := locateTablespace(path); err != nil {
			return err
		} else if at.isIn(p) {
			files = append(files, at.name)
		}
	}
	return asuser.With(p.IncomingDir(""), func(dir *asuser.Dir) error {
		names, err := dir.Names()
		for _, name := range names {
			if !slices.Contains(files, name) && dir.RemoveEmpty(name) != nil {
				return fmt.Errorf("%s in %s is not a tablespace of the clone", name, dir.Path)
			}
		}
		return errors.Join(err, dir.ChownTree(context.Background(), p.owner(), files...), dir.SyncAll())
	})
}

// TablespaceLink is a file of MariaDB's in a schema's directory of a copy: it names the
// place of a tablespace that has one of its own, and the copy has that
// tablespace beside it.
type TablespaceLink struct {
	Schema datadir.Ref
	Target string // absolute path of the tablespace
}

// Links of a copy. Hidden, a private server takes the tablespaces beside them
// for where they are; shown, where they name.
const (
	linkSuffix       = ".isl"
	hiddenLinkSuffix = ".isl.resilver"
)

// HideLinks hides those links, and returns them.
func HideLinks(flat datadir.Ref) (links []TablespaceLink, err error) {
	err = flat.With(func(top *asuser.Dir) error {
		names, err := top.Names()
		for _, name := range names {
			if schema, _ := top.Stat(name); err == nil && schema.IsDir() {
				err = asuser.With(top.Join(name), func(dir *asuser.Dir) error { return hideSchemaLinks(dir, &links) })
			}
		}
		return err
	})
	return links, err
}

func hideSchemaLinks(schema *asuser.Dir, links *[]TablespaceLink) error {
	names, err := schema.Names()
	for _, name := range names {
		table, is := strings.CutSuffix(name, linkSuffix)
		if !is {
			continue
		}
		text, err := schema.Read(name, datadir.MaxSmallFileBytes)
		if err != nil {
			return err
		}
		l := TablespaceLink{datadir.RefOfDir(schema), strings.TrimSpace(string(text))}
		if datadir.CheckPath(l.Target) != nil || filepath.Base(l.Target) != table+tablespaceSuffix {
			return fmt.Errorf("%s points to %q, which is not a valid path for its tablespace", schema.Join(name), l.Target)
		}
		if err := schema.Rename(name, schema, table+hiddenLinkSuffix); err != nil {
			return err
		}
		*links = append(*links, l)
	}
	return err
}

// StageTarget takes the tablespace out of the copy, to the area of the directory that the link names,
// as Take does, and puts the link back.
func (l TablespaceLink) StageTarget(parts []ManagedDir, keep func(total int64) int64) error {
	at, err := locateTablespace(l.Target)
	i := slices.IndexFunc(parts, at.isIn)
	if err != nil || i < 0 {
		return errors.Join(fmt.Errorf("the clone has an external tablespace %s that did not exist when the rebuild began", l.Target), err)
	}
	part, table := parts[i], strings.TrimSuffix(at.name, tablespaceSuffix)
	part.Patterns, part.Files = nil, []string{at.name}
	return l.Schema.With(func(dir *asuser.Dir) error {
		_, err := dir.Stat(at.name)
		if err == nil {
			err = part.stageEntries(l.Schema, keep)
		}
		if err != nil {
			return err
		}
		return dir.Rename(table+hiddenLinkSuffix, dir, table+linkSuffix)
	})
}
