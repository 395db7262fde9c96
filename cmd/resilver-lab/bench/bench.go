// Package bench benchmarks resilver against baselines on real servers, compares the results with the project's
// goals, and writes docs/performance.md. It is not a test: a missed goal is reported but fails nothing. It may
// import the product, which never imports it.
//
// Start with the table of parts in bench.go. Each part defines its figures, goals and order of measurements in one
// file, which is also where to add a figure:
//   - part_copy.go: clone, downtime and idle sidecars, compared with a raw copy, a restart and a manual rebuild
//   - part_scale.go: time and memory of a rebuild at two data sizes
//   - part_warm.go: the first reads after a rebuild, with and without warming the buffer pool
//   - part_repair.go: repair of missing rows, compared with a restart and a clone
//   - part_rejoin.go: rejoin of a former primary
//   - part_scan.go: a scan of all rows, compared with pt-table-checksum
//   - part_tables.go: scans and switchovers with many small tables
//   - part_switch.go: switchover, compared with a restart of the primary
//   - part_commit.go: commits with managed semi-sync, compared with hand-made semi-sync and with none
//
// All parts start their labs with site.go and time their rounds with rounds.go. They measure healing by resilver
// (heal.go), the manual procedure (byhand.go), the effect on clients (clients.go), busy servers (dirtypages.go) and
// idle sidecars (idle.go).
//
// A run produces a [Result] with figures (figure.go), verdicts (verdict.go) and a description of the machine
// (machine.go). page.go renders it for the manual and the terminal. The runs that the manual cites are stored in
// results/.
package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// Options say what is measured.
type Options struct {
	Engine  string        // mysql | mariadb
	Server  string        // the series of the server, as 11.8; empty: any
	DataMB  int           // of rows on each node
	SmallMB int           // of the lab that outages are compared with, and of the smaller one that loses rows
	PoolMB  int           // buffer pool of each server
	Tables  int           // in the part with many small tables
	Rounds  int           // of everything that is measured more than once
	Rate    int           // writes a second, where there is load
	Soak    time.Duration // how long there is load before each measurement under load
	Idle    time.Duration // how long idle sidecars are watched
	Binary  string        // path of resilver
	Command string        // as the document names it
	Out     io.Writer     // progress
}

func (o *Options) validate() error {
	var errs []error
	for _, n := range []struct {
		what  string
		value int
	}{{"data", o.DataMB}, {"small data", o.SmallMB}, {"pool", o.PoolMB}, {"rounds", o.Rounds}, {"rate", o.Rate}} {
		if n.value < 1 {
			errs = append(errs, fmt.Errorf("%s must be at least 1, got %d", n.what, n.value))
		}
	}
	if o.Idle < time.Second {
		errs = append(errs, fmt.Errorf("idle must be at least 1s, got %s", o.Idle))
	}
	if o.Binary == "" || o.Out == nil {
		errs = append(errs, errors.New("options Binary and Out are required"))
	}
	return errors.Join(errs...)
}

// dataSizes are those of the small lab and of the large one, in MB.
func (o *Options) dataSizes() []int { return []int{o.SmallMB, o.DataMB} }

// The parts of the bench. Each has a Result of its own.
const (
	OfCopies = "copy"
	OfScale  = "scale"
	OfWarmUp = "warm"
	OfRepair = "repair"
	OfRejoin = "rejoin"
	OfScan   = "scan"
	OfTables = "tables"
	OfSwitch = "switch"
	OfCommit = "commit"
)

// part is all that one part of the bench has of its own.
type part struct {
	name            string
	sidecarSettings map[string]string // for its sidecars, beside settings
	figures         func(*Options) figures
	pageRows        func(*Options) []pageRow // those of them that the page has
	goals           func(*Options) []goal
	run             func(*bench, context.Context) error
}

// parts are in the order in which they run.
var parts = []part{
	{OfCopies, copySettings, copyFigures, copyPageRows, copyGoals, (*bench).runCopyPart},
	{OfScale, scaleSettings, scaleFigures, scalePageRows, scaleGoals, (*bench).runScalePart},
	{OfWarmUp, nil, warmUpFigures, warmUpPageRows, warmUpGoals, (*bench).runWarmUpPart},
	{OfRepair, nil, repairFigures, repairPageRows, repairGoals, (*bench).runRepairPart},
	{OfRejoin, rejoinSettings, rejoinFigures, rejoinPageRows, rejoinGoals, (*bench).runRejoinPart},
	{OfScan, nil, scanFigures, scanPageRows, scanGoals, (*bench).runScanPart},
	{OfTables, nil, tablesFigures, tablesPageRows, tablesGoals, (*bench).runTablesPart},
	{OfSwitch, switchSettings, switchFigures, switchPageRows, switchGoals, (*bench).runSwitchPart},
	{OfCommit, commitSettings, commitFigures, commitPageRows, commitGoals, (*bench).runCommitPart},
}

// Parts are the names of all of them.
func Parts() (names []string) {
	for _, p := range parts {
		names = append(names, p.name)
	}
	return names
}

func findPart(name string) (part, error) {
	i := slices.Index(Parts(), name)
	if i < 0 {
		return part{}, fmt.Errorf("unknown part %q: use one of %s", name, strings.Join(Parts(), ", "))
	}
	return parts[i], nil
}

// addFiguresAndVerdicts gives a result its figures, and the verdicts on them.
func (p part) addFiguresAndVerdicts(r *Result, fs figures) {
	r.Figures, r.Verdicts = fs.withValues(), evaluateGoals(p.goals(r.options()), r.Engine, fs)
}

// bench is a run under way.
type bench struct {
	Options
	part      part
	startedAt time.Time
	figures   figures
	result    *Result
	// serverOptions are added to the option files of the part's labs.
	serverOptions []string
	// twoNodes leaves db3 out of the part's labs, so that the primary is the donor.
	twoNodes bool
}

// Run measures a part. It leaves nothing behind; without a complete run there
// is no result.
func Run(ctx context.Context, name string, o Options) (*Result, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	p, err := findPart(name)
	if err != nil {
		return nil, err
	}
	b := &bench{Options: o, part: p, startedAt: time.Now(), figures: p.figures(&o)}
	b.result = &Result{Part: name, Engine: o.Engine, Command: o.Command, Time: b.startedAt.UTC().Truncate(time.Second), DataMB: o.DataMB, SmallMB: o.SmallMB, Tables: o.Tables,
		Rounds: o.Rounds, Rate: o.Rate, Soak: o.Soak.Seconds(), Idle: o.Idle.Seconds()}
	if err := p.run(b, ctx); err != nil {
		return nil, err
	}
	b.result.Took, b.result.PoolMB = time.Since(b.startedAt).Seconds(), b.PoolMB // which a part may have enlarged
	p.addFiguresAndVerdicts(b.result, b.figures)
	return b.result, nil
}
