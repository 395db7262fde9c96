package preflight

import (
	"os"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
)

// space compares what a copy needs with what is free.
func (g *factCollector) space() {
	if g.root == "" {
		return // place has said why
	}
	free, total, err := datadir.Free(g.root)
	if err != nil {
		g.f.SpaceErr = err.Error()
		return
	}
	var largest int64
	for _, d := range g.f.Donors {
		if d.State != nil {
			largest = max(largest, d.State.Contents.Bytes)
		}
	}
	if largest == 0 {
		g.f.SpaceErr = "no donor candidate reported its data size"
		return
	}
	g.f.DataBytes = largest
	g.f.FreeBytes = int64(free)
	// A copy is a little larger than the sum of its tables: undo, its own redo
	// log, and a scratch server with its template.
	g.f.RequiredBytes = largest + largest/10 + redoBytes(os.DirFS(g.root)) + scratchBytes + g.s.MinFree(int64(total))
	short := g.at.Live.Dev
	if room := g.spaceElsewhere(g.rooms); room != nil {
		short = room.Dir.Dev
	}
	if g.f.SpaceErr == "" && g.f.FreeBytes < g.f.RequiredBytes {
		g.kept(short)
	}
}

// spaceElsewhere looks at the other file systems too; the facts are those of
// the one that has the least to spare, which is returned unless it is the
// datadir's.
func (g *factCollector) spaceElsewhere(rooms []layout.SpaceRequirement) (tightest *layout.SpaceRequirement) {
	for _, room := range rooms {
		free, total, err := datadir.Free(room.Dir.Path)
		if err != nil {
			g.f.SpaceErr = err.Error()
			return nil
		}
		need := g.s.MinFree(int64(total))
		for _, other := range rooms {
			if other.Dir.Dev == room.Dir.Dev && !g.wiping { // which frees as much
				need += other.Bytes
			}
		}
		least := g.f.FreeBytes - g.f.RequiredBytes
		if g.wiping && tightest == nil { // the datadir's has more to spare than is free now
			least = 0
		}
		if g.f.SpaceErr == "" && int64(free)-need < least {
			g.f.FreeBytes, g.f.RequiredBytes, g.f.SpaceAt = int64(free), need, " in "+room.Dir.Path
			tightest = &room
		}
	}
	return tightest
}

// scratchBytes is what the private servers need beside the copy: template and
// scratch datadir of MySQL 9.7, 95 MB each, with room to spare.
const scratchBytes = 256 << 20
