// Package bench measures resilver on a lab, side by side with what it is held
// against: the raw copy, a graceful restart, the way a replica was rebuilt
// before; the repair of lost rows, side by side with a restart and a copy; the return of
// old primaries; and the comparison of all rows, side by side with pt-table-checksum. All
// figures are medians of interleaved rounds on real servers. It judges them by the project's
// goals (verdict.go) and writes the document that tells them. A new figure goes into
// the file of its part, part_*.go.
package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// Options say what is measured.
type Options struct {
	Engine  string        // mysql | mariadb
	Server  string        // the series of the server, as 11.8; empty: any
	DataMB  int           // of rows on each node
	SmallMB int           // of the lab that outages are compared with, and of the smaller one that loses rows
	PoolMB  int           // buffer pool of each server
	Rounds  int           // of everything that is measured more than once
	Rate    int           // writes a second, where there is load
	Soak    time.Duration // how long there is load before each measurement under load
	Idle    time.Duration // how long idle sidecars are watched
	Binary  string        // path of resilver
	Command string        // as the document names it
	Out     io.Writer     // progress
}

func (o *Options) check() error {
	var errs []error
	for _, n := range []struct {
		what  string
		value int
	}{{"data", o.DataMB}, {"small data", o.SmallMB}, {"pool", o.PoolMB}, {"rounds", o.Rounds}, {"rate", o.Rate}} {
		if n.value < 1 {
			errs = append(errs, fmt.Errorf("%s %d: want 1 or more", n.what, n.value))
		}
	}
	if o.Idle < time.Second {
		errs = append(errs, fmt.Errorf("idle %s: want a second or more", o.Idle))
	}
	if o.Binary == "" || o.Out == nil {
		errs = append(errs, errors.New("no resilver or no Out given"))
	}
	return errors.Join(errs...)
}

// The parts of the bench. Each has a Result of its own.
const (
	OfCopies = "copy"
	OfRepair = "repair"
	OfRejoin = "rejoin"
	OfScan   = "scan"
)

// Parts are all of them.
func Parts() []string { return []string{OfCopies, OfRepair, OfRejoin, OfScan} }

// Result is one run of one part on one engine.
type Result struct {
	Part     string    `json:"part,omitempty"` // empty: of copies, as runs were before there was another
	Engine   string    `json:"engine"`
	Server   string    `json:"server"` // with its version
	Resilver string    `json:"resilver"`
	Machine  Machine   `json:"machine"`
	Command  string    `json:"command"`
	Time     time.Time `json:"time"`
	Took     float64   `json:"took_seconds"`
	DataMB   int       `json:"data_mb"`
	SmallMB  int       `json:"small_mb"`
	PoolMB   int       `json:"pool_mb"`
	Rounds   int       `json:"rounds"`
	Rate     int       `json:"rate"`
	Soak     float64   `json:"soak_seconds"`
	Idle     float64   `json:"idle_seconds"`
	Figures  []Figure  `json:"figures"`
	Verdicts []Verdict `json:"verdicts"`
}

// Met says whether every goal was met.
func (r *Result) Met() bool {
	return len(r.Verdicts) > 0 && !slices.ContainsFunc(r.Verdicts, func(v Verdict) bool { return !v.Met })
}

// bench is a run under way.
type bench struct {
	Options
	set     map[string]string // for the sidecars, beside settings
	began   time.Time
	figures figures
	result  *Result
}

// Run measures a part. It leaves nothing behind; without a complete run there
// is no result.
func Run(ctx context.Context, part string, o Options) (*Result, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	b := &bench{Options: o, began: time.Now()}
	b.result = &Result{Part: part, Engine: o.Engine, Command: o.Command, Time: b.began.UTC().Truncate(time.Second), DataMB: o.DataMB, SmallMB: o.SmallMB,
		PoolMB: o.PoolMB, Rounds: o.Rounds, Rate: o.Rate, Soak: o.Soak.Seconds(), Idle: o.Idle.Seconds()}
	switch part {
	case OfCopies:
		return b.copies(ctx)
	case OfRepair:
		return b.repairs(ctx)
	case OfRejoin:
		return b.rejoins(ctx)
	case OfScan:
		return b.scans(ctx)
	}
	return nil, fmt.Errorf("no part %q: want one of %s", part, strings.Join(Parts(), ", "))
}

// copies measures rebuilds that copy, whatever the fault is, and idle sidecars.
func (b *bench) copies(ctx context.Context) (*Result, error) {
	o := b.Options
	b.figures, b.set = declared(o.Engine), map[string]string{"repair.max_rows": "0"}
	if err := b.withLab(ctx, o.DataMB, b.large); err != nil {
		return nil, err
	}
	if err := b.withLab(ctx, o.SmallMB, b.small); err != nil {
		return nil, err
	}
	return b.judged(goals), nil
}

// judged is the result of a run that is complete.
func (b *bench) judged(by []goal) *Result {
	b.result.Took = time.Since(b.began).Seconds()
	b.result.Figures = b.figures.measured()
	b.result.Verdicts = judge(by, b.Engine, b.figures)
	return b.result
}

// large is everything that is measured at the given size.
func (b *bench) large(ctx context.Context, s *site) error {
	if err := s.idle(ctx); err != nil {
		return err
	}
	// First what is not held against a raw copy: the first rebuild of a node
	// makes the template of its scratch server, and later ones find it.
	if err := s.rounds(ctx, "primary gives the copy", []measure{s.commitsAlone(), s.commitsDuring()}); err != nil {
		return err
	}
	if err := s.rounds(ctx, "idle", append(s.rawCopies(), s.heals(), s.used(dirtyOurs, s.rebuilds(outageOurs, clientOurs)),
		s.used(dirtyRestart, s.restarts(outageRestart, clientRestart)), s.restarts(outageClean, noFigure), s.oldWays())); err != nil {
		return err
	}
	return s.underLoad(ctx, func() error {
		return s.rounds(ctx, "under load", []measure{s.used(dirtyOursLoad, s.soaked(s.rebuilds(outageOursLoad, noFigure))),
			s.used(dirtyRestartLoad, s.soaked(s.restarts(outageRestartLoad, noFigure)))})
	})
}

// small is the outage once more, with little data.
func (b *bench) small(ctx context.Context, s *site) error {
	return s.rounds(ctx, "small", []measure{s.used(dirtyOursSmall, s.rebuilds(outageOursSmall, noFigure)), s.used(dirtyRestartSmall, s.restarts(outageRestartSmall, noFigure))})
}

// withLab runs f on a new lab of that size, and looks afterwards whether all
// nodes are equal: figures of a cluster that lost something mean nothing.
func (b *bench) withLab(ctx context.Context, dataMB int, f func(context.Context, *site) error) (err error) {
	dir, err := lab.NewDir("bench")
	if err != nil {
		return err
	}
	release, err := lab.Tether(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }() // removes the lab
	b.say("three %s servers with %d MB each, their sidecars without a rate limit", b.Engine, dataMB)
	set := maps.Clone(settings)
	maps.Copy(set, b.set)
	c, err := lab.Up(ctx, lab.Options{Dir: dir, Engine: b.Engine, Server: b.Server, Binary: b.Binary, DataMB: dataMB, PoolMB: b.PoolMB, Out: io.Discard, Set: set})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	s, err := b.newSite(ctx, c, dataMB)
	if err != nil {
		return err
	}
	if err := f(ctx, s); err != nil {
		return err
	}
	return s.equal(ctx)
}

// settings are what a bench's sidecars have otherwise than a lab's.
var settings = map[string]string{
	"log.level":         "info", // the default
	"lease.ttl":         "2m",   // the default, by which raft's heartbeats go
	"donor.max_rate":    `""`,   // the default: no limit
	"policy.broken_for": "2s",
	"policy.cooldown":   "1s",
	"quarantine.keep":   "1s",
}

// say reports progress, with the time since the start.
func (b *bench) say(format string, args ...any) {
	fmt.Fprintf(b.Out, "%7.1f s  %s\n", time.Since(b.began).Seconds(), fmt.Sprintf(format, args...))
}

// note keeps a figure's value and tells it.
func (b *bench) note(f Figure, value float64) {
	b.figures.add(f.Name, value)
	b.say("    %-58s %s", f.Text, quantity(value, f.Unit))
}
