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

// KeptPath is a directory or file that stays.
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

func ofState(dir string, e fs.DirEntry) bool {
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

func ofStaging(_ string, e fs.DirEntry) bool {
	names := []string{datadir.NameNew, datadir.NameScratch, datadir.NameTestStart, datadir.NameOld, datadir.NameDeleting, datadir.NameRepairs, datadir.NameExtraRows}
	return slices.Contains(names, e.Name()) || strings.HasPrefix(e.Name(), "template-")
}

// ofEtc is all but directories, programs, and an authority's key, of which there may be no other copy.
func ofEtc(_ string, e fs.DirEntry) bool {
	info, err := e.Info()
	return err == nil && !e.IsDir() && e.Name() != "ca.key" && (!info.Mode().IsRegular() || info.Mode()&0o111 == 0)
}

// leftover is one directory, and what of it is ours.
type leftover struct {
	dir    string
	ours   func(dir string, e fs.DirEntry) bool
	own    []string
	shared bool // it holds something else, too
	keys   bool // else data
}

func (p *planner) leftoverIn(dir string, keys bool, ours func(dir string, e fs.DirEntry) bool) leftover {
	entries, err := os.ReadDir(p.Root + dir)
	l := leftover{dir: dir, ours: ours, keys: keys, shared: err != nil}
	for _, e := range entries {
		if ours(p.Root+dir, e) {
			l.own = append(l.own, filepath.Join(dir, e.Name()))
		} else {
			l.shared = true
		}
	}
	return l
}

// whole are the fewest paths that stand for all that is ours.
func (l leftover) whole() []string {
	if l.shared {
		return l.own
	}
	return []string{l.dir}
}

// leftovers come the largest first: whoever ends a purge in the middle can find the rest.
func (p *planner) leftovers(old []string) []leftover {
	var out []leftover
	for _, dir := range old {
		if p.Config.Rebuild.StagingDir != "" && dir == old[0] {
			out = append(out, p.leftoverIn(dir, false, ofStaging))
		} else {
			out = append(out, leftover{dir: dir}) // by its name
		}
	}
	out = append(out, p.leftoverIn(p.Config.StateDir, true, ofState), p.leftoverIn(bundle.ConfigDir, true, ofEtc))
	return slices.DeleteFunc(out, func(l leftover) bool { return !p.exists(l.dir) })
}

// clear plans the removal of what is left, or returns it as kept.
func (p *planner) clear(left []leftover, purge bool) []KeptPath {
	kept := []KeptPath{}
	for _, l := range left {
		if l.shared {
			p.Notes = append(p.Notes, "files that do not belong to resilver in "+l.dir)
		}
		for _, path := range l.whole() {
			if purge {
				p.remove(path)
			} else {
				kept = append(kept, KeptPath{path, p.size(path), l.keys})
			}
		}
	}
	return kept
}

// noteLeftovers writes leftoversFile. It names each file, as anything may come into a directory
// until the purge. A full disk must not keep the package from being removed.
func (p *planner) noteLeftovers(left []leftover) {
	p.change("record in "+leftoversFile+" which files are kept", func(context.Context) error {
		var text strings.Builder
		for _, l := range left {
			if !l.keys {
				text.WriteString("data " + quote.Line(l.dir) + "\n")
				continue
			}
			// Read anew: the sidecar has ended since.
			for _, path := range p.leftoverIn(l.dir, true, l.ours).own {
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

// size is what a directory takes; what cannot be measured counts as nothing, and is
// named all the same.
func (p *planner) size(path string) int64 {
	ref, err := datadir.RefOf(p.Root + filepath.Clean(path))
	if err != nil {
		return 0
	}
	bytes, _ := datadir.DiskUsage(ref)
	return bytes
}
