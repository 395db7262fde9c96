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
)

// This file has what is left on a node once the units are gone, and what a purge removes of it.
// An operator chooses state_dir and rebuild.staging_dir, and may keep anything there, the live
// datadir too. So only what has a name of ours goes, and a directory only where that was all.

// KeptPath is a directory or file that remains after uninstalling.
type KeptPath struct {
	Path       string `json:"path"`
	Bytes      int64  `json:"bytes"`
	HasSecrets bool   `json:"keys"` // it holds keys or passwords of resilver's
}

// leftoversFile tells a purge of the package, which comes when the program is gone, what to
// remove and what stays, a path a line. deploy/packages/removed.sh reads it.
const leftoversFile = bundle.ConfigDir + "uninstalled"

// stateFiles are those of docs/files.md.
var stateFiles = strings.Fields(`attach.secret backup.json closed.json confirmed.json copy.json corrections.json crash.json cures.json dataless.json
	ended-secrets.json events.json events.log events.log.1 external-source.json fence.json fence.lease first-start.json follow.json
	gossip.key heals.json hold.json journal.json journal.reserve last.json lock mysql.password notify.json on-role.json own.json
	proven.json restart.json role.json scan.json sessions-ended.json source-account.secret starts-closed.env supervise.sock threads-stopped.json
	threads.json virtual-ip.json wiped.json witness.json`)

func isOwnStateEntry(dir string, e fs.DirEntry) bool {
	if e.Name() == "raft" {
		_, err := os.Lstat(filepath.Join(dir, "raft", "node-id"))
		return err == nil
	}
	name := e.Name()
	if half, is := strings.CutPrefix(name, "."); is { // written by a sidecar that still runs, or was killed
		name = strings.TrimRight(half, "0123456789")
	}
	return !e.IsDir() && (slices.Contains(stateFiles, name) || name == "trial.json")
}

func isOwnStagingEntry(_ string, e fs.DirEntry) bool {
	names := []string{datadir.NameNew, datadir.NameScratch, datadir.NameTestStart, datadir.NameOld, datadir.NameDeleting, datadir.NameRepairs, datadir.NameExtraRows}
	return slices.Contains(names, e.Name()) || strings.HasPrefix(e.Name(), "template-")
}

// isOwnConfigEntry is all but directories, programs, and an authority's key, of which there may be no other copy.
func isOwnConfigEntry(_ string, e fs.DirEntry) bool {
	info, err := e.Info()
	return err == nil && !e.IsDir() && e.Name() != "ca.key" && (!info.Mode().IsRegular() || info.Mode()&0o111 == 0)
}

// leftoverDir is one directory, and what of it is ours.
type leftoverDir struct {
	dir        string
	isOwn      func(dir string, e fs.DirEntry) bool
	ownPaths   []string
	shared     bool // it holds something else, too
	hasSecrets bool // else data
}

func (p *planner) findLeftovers(dir string, keys bool, ours func(dir string, e fs.DirEntry) bool) leftoverDir {
	entries, err := os.ReadDir(p.Root + dir)
	l := leftoverDir{dir: dir, isOwn: ours, hasSecrets: keys, shared: err != nil}
	for _, e := range entries {
		if ours(p.Root+dir, e) {
			l.ownPaths = append(l.ownPaths, filepath.Join(dir, e.Name()))
		} else {
			l.shared = true
		}
	}
	return l
}

// removablePaths returns the fewest paths that cover all of resilver's files in the directory.
func (l leftoverDir) removablePaths() []string {
	if l.shared {
		return l.ownPaths
	}
	return []string{l.dir}
}

// listLeftovers come the largest first: whoever ends a purge in the middle can find the rest.
func (p *planner) listLeftovers(old []string) []leftoverDir {
	var out []leftoverDir
	for _, dir := range old {
		if p.Config.Rebuild.StagingDir != "" && dir == old[0] {
			out = append(out, p.findLeftovers(dir, false, isOwnStagingEntry))
		} else {
			out = append(out, leftoverDir{dir: dir}) // by its name
		}
	}
	out = append(out, p.findLeftovers(p.Config.StateDir, true, isOwnStateEntry), p.findLeftovers(bundle.ConfigDir, true, isOwnConfigEntry))
	return slices.DeleteFunc(out, func(l leftoverDir) bool { return !p.exists(l.dir) })
}

// purgeOrKeep plans the removal of what is left, or returns it as kept.
func (p *planner) purgeOrKeep(left []leftoverDir, purge bool) []KeptPath {
	kept := []KeptPath{}
	for _, l := range left {
		if l.shared {
			p.Notes = append(p.Notes, "files that do not belong to resilver in "+l.dir)
		}
		for _, path := range l.removablePaths() {
			if purge {
				p.planRemoval(path)
			} else {
				kept = append(kept, KeptPath{path, p.diskUsage(path), l.hasSecrets})
			}
		}
	}
	return kept
}

// planLeftoversFile writes leftoversFile. It names each file, as anything may come into a directory
// until the purge. A full disk must not keep the package from being removed.
func (p *planner) planLeftoversFile(left []leftoverDir) {
	p.addChange("record in "+leftoversFile+" which files are kept", func(context.Context) error {
		var text strings.Builder
		for _, l := range left {
			if !l.hasSecrets {
				text.WriteString("data " + quote.Line(l.dir) + "\n")
				continue
			}
			// Read anew: the sidecar has ended since.
			for _, path := range p.findLeftovers(l.dir, true, l.isOwn).ownPaths {
				text.WriteString("own " + quote.Line(path) + "\n")
			}
			text.WriteString("dir " + quote.Line(l.dir) + "\n")
		}
		if err := p.write(file{leftoversFile, 0o644, text.String()}); err != nil {
			p.Notes = append(p.Notes, "state and keys, which a package purge will not remove either: "+err.Error())
		}
		return nil
	})
}

// diskUsage is what a directory takes; what cannot be measured counts as nothing, and is
// named all the same.
func (p *planner) diskUsage(path string) int64 {
	ref, err := datadir.RefOf(p.Root + filepath.Clean(path))
	if err != nil {
		return 0
	}
	bytes, _ := datadir.DiskUsage(ref)
	return bytes
}
