package preflight

import (
	"os"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
)

// checkSpace compares what a copy needs with what is free.
func (g *factCollector) checkSpace() {
	if g.datadirPath == "" {
		return // place has said why
	}
	free, total, err := datadir.Free(g.datadirPath)
	if err != nil {
		g.facts.SpaceErr = err.Error()
		return
	}
	var largest int64
	for _, d := range g.facts.Donors {
		if d.State != nil {
			largest = max(largest, d.State.Contents.Bytes)
		}
	}
	if largest == 0 {
		g.facts.SpaceErr = "no donor candidate reported its data size"
		return
	}
	g.facts.DataBytes = largest
	g.facts.FreeBytes = int64(free)
	// A copy is a little larger than the sum of its tables: undo, its own redo
	// log, and a scratch server with its template.
	g.facts.RequiredBytes = largest + largest/10 + redoBytes(os.DirFS(g.datadirPath)) + scratchBytes + g.checker.MinFree(int64(total))
	short := g.area.Live.Dev
	if room := g.checkExternalSpace(g.externalSpace); room != nil {
		short = room.Dir.Dev
	}
	if g.facts.SpaceErr == "" && g.facts.FreeBytes < g.facts.RequiredBytes {
		g.listOldDatadirs(short)
	}
}

// checkExternalSpace looks at the other file systems too; the facts are those of
// the one that has the least to spare, which is returned unless it is the
// datadir's.
func (g *factCollector) checkExternalSpace(rooms []layout.SpaceRequirement) (tightest *layout.SpaceRequirement) {
	for _, room := range rooms {
		free, total, err := datadir.Free(room.Dir.Path)
		if err != nil {
			g.facts.SpaceErr = err.Error()
			return nil
		}
		need := g.checker.MinFree(int64(total))
		for _, other := range rooms {
			if other.Dir.Dev == room.Dir.Dev && !g.wipeFirst { // which frees as much
				need += other.Bytes
			}
		}
		least := g.facts.FreeBytes - g.facts.RequiredBytes
		if g.wipeFirst && tightest == nil { // the datadir's has more to spare than is free now
			least = 0
		}
		if g.facts.SpaceErr == "" && int64(free)-need < least {
			g.facts.FreeBytes, g.facts.RequiredBytes, g.facts.SpaceAt = int64(free), need, " in "+room.Dir.Path
			tightest = &room
		}
	}
	return tightest
}

// scratchBytes is what the private servers need beside the copy: template and
// scratch datadir of MySQL 9.7, 95 MB each, with room to spare.
const scratchBytes = 256 << 20
