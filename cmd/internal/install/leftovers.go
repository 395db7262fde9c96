package install

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/statedir"
)

// This file determines what remains on a node once the units are gone, and what a purge removes. The operator chooses
// state_dir and rebuild.staging_dir, and may keep anything there, even the live datadir. So a purge removes only entries
// with resilver's own names, and removes a directory only if it holds nothing else.

// KeptPath is a directory or file that remains after uninstalling.
type KeptPath struct {
	Path       string `json:"path"`
	Bytes      int64  `json:"bytes"`
	HasSecrets bool   `json:"keys"` // it holds resilver's keys or passwords
}

// leftoversFile lists, one path per line, what a later purge of the package removes and what it keeps. The binary is
// gone by then, so deploy/packages/removed.sh reads this file.
const leftoversFile = bundle.ConfigDir + "uninstalled"

// isOwnStateEntry reports whether resilver created this entry of the sidecar's state directory, dir.
func isOwnStateEntry(dir string, entry fs.DirEntry) bool {
	name := entry.Name()
	if name == "raft" {
		_, err := os.Lstat(filepath.Join(dir, "raft", "node-id"))
		return err == nil
	}

	// A sidecar that is still running, or was killed, may have left a temporary file such as .role.json123.
	if tempName, isTemp := strings.CutPrefix(name, "."); isTemp {
		name = strings.TrimRight(tempName, "0123456789")
	}
	return !entry.IsDir() && (slices.Contains(statedir.Names(), name) || name == "trial.json")
}

// isOwnStagingEntry reports whether resilver created this entry of the directory for clones, which the configuration
// key rebuild.staging_dir names.
func isOwnStagingEntry(_ string, entry fs.DirEntry) bool {
	names := []string{
		datadir.NameNew, datadir.NameScratch, datadir.NameTestStart, datadir.NameOld,
		datadir.NameDeleting, datadir.NameRepairs, datadir.NameExtraRows,
	}
	return slices.Contains(names, entry.Name()) || strings.HasPrefix(entry.Name(), "template-")
}

// isOwnConfigEntry reports whether an entry of the configuration directory counts as resilver's, so that `resilver
// uninstall --purge` may remove it. Every entry counts except directories, executables and the CA's key. That key may
// exist nowhere else.
func isOwnConfigEntry(_ string, entry fs.DirEntry) bool {
	info, err := entry.Info()
	if err != nil {
		return false
	}

	isExecutable := info.Mode().IsRegular() && info.Mode()&0o111 != 0
	return !entry.IsDir() && entry.Name() != "ca.key" && !isExecutable
}

// leftoverDir is a directory that still holds resilver's files after its units have been removed.
type leftoverDir struct {
	dir        string
	isOwn      func(dir string, entry fs.DirEntry) bool // recognizes resilver's entries
	ownPaths   []string
	shared     bool // the directory also holds other files, or cannot be read
	hasSecrets bool // it holds state and keys, not database data
}

// findLeftovers lists the entries of dir that belong to resilver, as isOwn judges them. The result is marked as shared
// if dir also has other entries, or cannot be read. hasSecrets says that dir holds state or keys rather than database
// data, and is only passed on in the result.
func (p *planner) findLeftovers(dir string, hasSecrets bool, isOwn func(dir string, entry fs.DirEntry) bool) leftoverDir {
	entries, err := os.ReadDir(p.Root + dir)
	leftover := leftoverDir{
		dir:        dir,
		isOwn:      isOwn,
		hasSecrets: hasSecrets,
		shared:     err != nil,
	}

	for _, entry := range entries {
		if isOwn(p.Root+dir, entry) {
			leftover.ownPaths = append(leftover.ownPaths, filepath.Join(dir, entry.Name()))
		} else {
			leftover.shared = true
		}
	}
	return leftover
}

// removablePaths returns the paths to delete in order to remove resilver's files. That is the whole directory, unless
// it is shared with other files. For a shared directory it returns only resilver's own entries.
func (l leftoverDir) removablePaths() []string {
	if l.shared {
		return l.ownPaths
	}
	return []string{l.dir}
}

// listLeftovers returns the directories that still hold resilver's files after its units are removed. The result begins
// with stagingDirs, the large directories for clones and old datadirs. The state and configuration directories come
// last, so that they are deleted last. After an interrupted deletion, the next attempt needs them to find the remaining
// files.
func (p *planner) listLeftovers(stagingDirs []string) []leftoverDir {
	var leftovers []leftoverDir
	for _, dir := range stagingDirs {
		chosenByOperator := p.Config.Rebuild.StagingDir != "" && dir == stagingDirs[0]
		if chosenByOperator {
			leftovers = append(leftovers, p.findLeftovers(dir, false, isOwnStagingEntry))
		} else {
			leftovers = append(leftovers, leftoverDir{dir: dir}) // its name shows that all of it is resilver's
		}
	}

	leftovers = append(leftovers,
		p.findLeftovers(p.Config.StateDir, true, isOwnStateEntry),
		p.findLeftovers(bundle.ConfigDir, true, isOwnConfigEntry))
	return slices.DeleteFunc(leftovers, func(l leftoverDir) bool { return !p.exists(l.dir) })
}

// purgeOrKeep handles the files that resilver leaves behind at an uninstallation. If purge is true, it plans their
// removal. Otherwise it returns their paths and sizes, so that the operator learns what is kept.
func (p *planner) purgeOrKeep(leftovers []leftoverDir, purge bool) []KeptPath {
	kept := []KeptPath{}
	for _, leftover := range leftovers {
		if leftover.shared {
			p.Notes = append(p.Notes, "files that do not belong to resilver in "+leftover.dir)
		}

		for _, path := range leftover.removablePaths() {
			if purge {
				p.planRemoval(path)
			} else {
				kept = append(kept, KeptPath{Path: path, Bytes: p.diskUsage(path), HasSecrets: leftover.hasSecrets})
			}
		}
	}
	return kept
}

// planLeftoversFile plans to write leftoversFile, a list of the paths that resilver leaves behind. If the package is
// purged later, its removal script reads the list to learn what to delete and what to keep. The state and configuration
// directories have hasSecrets set. In those, each of resilver's files is listed separately, because other files may be
// added before the purge. A failed write only adds a note, because a full disk must not prevent the removal of the
// package.
func (p *planner) planLeftoversFile(leftovers []leftoverDir) {
	p.addChange("record in "+leftoversFile+" which files are kept", func(context.Context) error {
		var text strings.Builder
		for _, leftover := range leftovers {
			if !leftover.hasSecrets {
				text.WriteString("data " + quote.Line(leftover.dir) + "\n")
				continue
			}

			// The directory is read again, because the sidecar was still running when the plan was made.
			for _, path := range p.findLeftovers(leftover.dir, true, leftover.isOwn).ownPaths {
				text.WriteString("own " + quote.Line(path) + "\n")
			}
			text.WriteString("dir " + quote.Line(leftover.dir) + "\n")
		}

		if err := p.write(file{leftoversFile, 0o644, text.String()}); err != nil {
			p.Notes = append(p.Notes, "state and keys, which a package purge will not remove either: "+err.Error())
		}
		return nil
	})
}

// diskUsage returns the bytes that a file or directory occupies, or 0 if that cannot be measured. It returns no error,
// so that the list of kept paths still includes the path.
func (p *planner) diskUsage(path string) int64 {
	ref, err := datadir.RefOf(p.Root + filepath.Clean(path))
	if err != nil {
		return 0
	}
	bytes, _ := datadir.DiskUsage(ref)
	return bytes
}
