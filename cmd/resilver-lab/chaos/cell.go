// Package chaos describes the crash matrix: the test cases that kill one process at one point of a rebuild. Each case
// is a cell of the matrix. cell.go lists and orders the cells. result.go stores the outcomes on real servers, and reads
// those of the simulation. page.go renders them as docs/reliability.md.
//
// The tests in cmd/resilver-lab/e2e start and kill the processes. This package may import the product, which never
// imports it.
package chaos

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// Victim is the process or host that a test case kills.
type Victim string

// The first three victims are processes on the node that is being rebuilt. Supervisor replaces Mysqld at the points at
// which the rebuild has stopped mysqld.
const (
	Sidecar      Victim = "sidecar"
	Mysqld       Victim = "mysqld"
	Supervisor   Victim = "supervise"
	DonorSidecar Victim = "donor's sidecar"
	DonorMysqld  Victim = "donor's mysqld"
	// PowerFailure is a power failure of the node that is being rebuilt. All its processes die, and its disk loses unsynced
	// writes.
	PowerFailure Victim = "power"
)

// Columns returns the victims that form the columns of the matrix. Supervisor shares the column of Mysqld.
func Columns() []Victim { return []Victim{Sidecar, Mysqld, DonorSidecar, DonorMysqld, PowerFailure} }

// HealTimeout is how long the cluster may take to heal completely after the kill.
const HealTimeout = 3 * time.Minute

// maxRestartDelay is about how long a service manager waits before it restarts a process.
const maxRestartDelay = 3 * time.Second

// failpoints names the points at which a test can pause a rebuild: the beginning and end of each step, and points inside
// the steps that stop the old server and swap the datadir.
var failpoints = []string{
	"preflight.begin", "preflight.end",
	"quarantine.begin", "quarantine.end",
	"stage.begin", "stage.end",
	"prepare.begin", "prepare.end",
	"own.begin", "own.end",
	"rehearse.begin", "rehearse.end",
	"stop.begin", "stop.closed", "stop.ending", "stop.end",
	"swap.begin", "swap.moving-out", "swap.moved-out", "swap.exchanged", "swap.moving-in", "swap.moved-in", "swap.end",
	"start.begin", "start.end",
	"attach.begin", "attach.end",
	"verify.begin", "verify.end",
	"settle.begin", "settle.released", "settle.end",
}

// Failpoints returns the names of the failpoints, in the order in which a rebuild reaches them.
func Failpoints() []string { return slices.Clone(failpoints) }

// Cell is one test case of the crash matrix: it kills Victim when a rebuild reaches the failpoint Point.
type Cell struct {
	Engine string `json:"engine"`
	Point  string `json:"point"`
	Victim Victim `json:"victim"`
}

func (c Cell) String() string {
	return fmt.Sprintf("%s %s %s", c.Engine, c.Point, c.Victim)
}

// Step returns the rebuild step that contains the cell's failpoint.
func (c Cell) Step() string {
	step, _, _ := strings.Cut(c.Point, ".")
	return step
}

// isMysqldStoppedAt reports whether the rebuild itself has stopped the node's mysqld at this failpoint.
func isMysqldStoppedAt(point string) bool {
	return point == "stop.end" || strings.HasPrefix(point, "swap.") || point == "start.begin"
}

// newCell returns the cell at a failpoint and a column. If mysqld is not running there, its supervisor is the victim.
func newCell(engine, point string, column Victim) Cell {
	victim := column
	if column == Mysqld && isMysqldStoppedAt(point) {
		victim = Supervisor
	}
	return Cell{Engine: engine, Point: point, Victim: victim}
}

// RebuildResumesAfterCrashAt reports whether a rebuild resumes after its own sidecar dies at this failpoint. It resumes if the clone is
// complete and tested, and is abandoned otherwise.
func RebuildResumesAfterCrashAt(point string) bool {
	return slices.Index(failpoints, point) >= slices.Index(failpoints, "rehearse.end")
}

// EngineCells returns all cells of one engine.
func EngineCells(engine string) []Cell {
	var cells []Cell
	for _, point := range failpoints {
		for _, victim := range Columns() {
			cells = append(cells, newCell(engine, point, victim))
		}
	}
	return cells
}

// AllCells returns the cells of every engine.
func AllCells() []Cell {
	var cells []Cell
	for _, engine := range lab.Engines() {
		cells = append(cells, EngineCells(engine)...)
	}
	return cells
}

// SampleEachFailpoint returns one engine's cells of a short run that tests each failpoint once. Consecutive failpoints alternate
// between the engines, and rotate through the victims.
func SampleEachFailpoint(engine string) []Cell {
	engines := lab.Engines()
	// With this order, each engine has a killed supervisor, a sidecar that is killed during and after the swap, and a
	// power failure in the middle of the swap.
	victims := []Victim{PowerFailure, DonorMysqld, DonorSidecar, Mysqld, Sidecar}

	var cells []Cell
	for i, point := range failpoints {
		engineIndex := i % len(engines)
		if engines[engineIndex] != engine {
			continue
		}

		// The rotation shifts by one for each engine, and by one more after each pass through the victims.
		completedPasses := len(cells) / len(victims)
		victim := victims[(len(cells)+completedPasses+engineIndex)%len(victims)]
		cells = append(cells, newCell(engine, point, victim))
	}
	return cells
}

// Shuffled returns the cells in a random order, and a random delay for each before its victim is restarted. The seed
// determines both.
func Shuffled(cells []Cell, seed uint64) ([]Cell, map[Cell]time.Duration) {
	// Each cell has its own generator, so that its random numbers do not depend on which other cells run.
	sortKeys := map[Cell]uint64{}
	restartDelays := map[Cell]time.Duration{}
	for _, cell := range cells {
		hash := fnv.New64a()
		fmt.Fprint(hash, cell)
		random := rand.New(rand.NewPCG(seed, hash.Sum64()))

		sortKeys[cell] = random.Uint64()
		restartDelays[cell] = time.Duration(random.IntN(int(maxRestartDelay/time.Millisecond))) * time.Millisecond
	}

	shuffled := slices.Clone(cells)
	slices.SortFunc(shuffled, func(a, b Cell) int { return cmp.Compare(sortKeys[a], sortKeys[b]) })
	return shuffled, restartDelays
}
