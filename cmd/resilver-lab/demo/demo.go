// Package demo implements `make demo`: it breaks the nodes of a lab and narrates how they recover. demo.go runs and
// prints the scenario, and story.go turns a sidecar's reports into milestones.
//
// The sidecars heal automatically; the demo requests only the switchover. It may import the product, which never
// imports it.
package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/table"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Options say how the demonstration runs.
type Options struct {
	Binary string // path of resilver
	Engine string // mysql | mariadb
	Server string // the series of the server, as 11.8; empty: any
	DataMB int
	Rate   int // writes a second
	// Live redraws the progress of a copy in place, for a terminal.
	Live bool
	Out  io.Writer
}

// demoCloneRate is how fast a donor gives its copy, in bytes a second: on one
// machine it would be over before one could see it.
const demoCloneRate = "64MiB"

// demoBrokenFor is how long a fault lasts before it is healed.
const demoBrokenFor = "5s"

// healTimeout bounds each rebuild of the demonstration.
const healTimeout = 3 * time.Minute

// demo is a demonstration under way.
type demo struct {
	Options
	cluster          *lab.Cluster
	startedAt        time.Time
	progressLineOpen bool  // an unfinished line with a bar stands on the terminal
	lastQuarter      int64 // of the copy, that was shown last
	healings         []healing
}

// healing is one rebuild as the table at the end shows it.
type healing struct {
	node, fault   string
	detectedAfter time.Duration // since the fault
	healedAfter   time.Duration
	record        model.Record
}

// Run shows a cluster that heals itself: three nodes under steady writes,
// two faults one after the other, a switchover, a failover, and the proof that nothing was lost. Its
// error is nil only if all of that is true. It leaves nothing behind.
func Run(ctx context.Context, o Options) (err error) {
	d := &demo{Options: o, startedAt: time.Now()}
	title, err := lab.EngineTitle(d.Engine)
	if err != nil {
		return err
	}
	dir, err := lab.NewDir("demo")
	if err != nil {
		return err
	}
	release, err := lab.Tether(dir)
	if err != nil {
		return errors.Join(err, os.Remove(dir))
	}
	defer func() { err = errors.Join(err, release()) }()
	d.printHeading("Starting three " + title + " servers on this machine, each with a resilver sidecar")
	d.cluster, err = lab.Up(ctx, lab.Options{Dir: dir, Engine: d.Engine, Server: d.Server, Binary: o.Binary, DataMB: d.DataMB, Out: indentWriter{o.Out},
		Set: map[string]string{
			"donor.max_rate":      demoCloneRate,
			"policy.broken_for":   demoBrokenFor,
			"policy.open_primary": "auto",
			"policy.failover":     "auto",
			"policy.semi_sync":    "auto",
		}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.cleanUp(ctx)) }()
	return d.run(ctx)
}

func (d *demo) run(ctx context.Context) (err error) {
	d.printLine("db1 is the primary, db2 and db3 are replicas; each has %d MB of data", d.DataMB)
	if err := d.cluster.Node(1).WaitLossless(ctx, time.Minute); err != nil {
		return err
	}
	d.printLine("automatic failover is on, and resilver has set up semi-sync (policy.semi_sync: auto)")
	load, err := d.cluster.StartClient(ctx, d.Rate, d.cluster.Addresses()...)
	if err != nil {
		return err
	}
	defer func() { _, stopErr := load.Stop(); err = errors.Join(err, stopErr) }()
	d.printLine("a client writes %d rows per second to the primary and records every acknowledged write", d.Rate)

	d.printLine("demo settings: resilver acts %s after a fault (default: 1m), and clones are throttled to %s/s", demoBrokenFor, demoCloneRate)
	d.printLine("status page: http://%s/", d.cluster.Node(1).HTTPAddress())

	d.printHeading("Row repair: a missing row stops replication on db2")
	if err := d.showHealing(ctx, d.cluster.Node(2), "row-missing"); err != nil {
		return err
	}
	d.printHeading("Full rebuild: db3 needs binary logs that the primary has purged")
	if err := d.showHealing(ctx, d.cluster.Node(3), "purged"); err != nil {
		return err
	}
	d.printHeading("Switchover: an operator promotes db2 while the client writes")
	if err := d.showSwitchover(ctx, d.cluster.Node(2), load); err != nil {
		return err
	}
	d.printHeading("Failover: the primary db2 dies while the client writes")
	if err := d.showFailover(ctx, d.cluster.Node(2), load); err != nil {
		return err
	}

	d.printHeading("Checking for data loss")
	result, err := load.Stop()
	if err != nil {
		return err
	}
	d.printLine("the client recorded %d acknowledged rows", result.Acknowledged)
	return d.checkDataAndSummarize(ctx)
}

// showHealing breaks a node, watches its sidecar heal it, and tells what it sees.
func (d *demo) showHealing(ctx context.Context, n *lab.Node, fault string) error {
	f, err := lab.FaultNamed(fault)
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := d.cluster.Break(ctx, n, fault); err != nil {
		return err
	}
	d.printEvent(begin, "fault", f.Summary)
	s := newTimeline(n.Name)
	var last snapshot
	err = lab.WaitFor(ctx, healTimeout, n.Name+" to heal", func(ctx context.Context) (bool, string) {
		last = takeSnapshot(ctx, n, begin, s.lastReported)
		for _, l := range s.advance(time.Now(), last) {
			d.printEvent(begin, l.milestone.String(), l.text)
		}
		if last.self != nil {
			d.printProgress(last.self.Rebuild)
		}
		return last.record != nil && last.record.Outcome != "", s.lastReported.String()
	})
	if err != nil {
		return err
	}
	if last.record.Outcome != model.Healed {
		return fmt.Errorf("the rebuild of %s finished with outcome %s: %s", n.Name, last.record.Outcome, last.record.Error)
	}
	d.healings = append(d.healings, healing{node: n.Name, fault: fault, record: *last.record,
		detectedAfter: s.reachedAt[faultDetected].Sub(begin), healedAfter: s.reachedAt[replicationResumed].Sub(begin)})
	return d.cluster.WaitAgreed(ctx, time.Minute)
}

// showSwitchover runs `resilver switch`, and shows that the client's rows go to the new primary.
func (d *demo) showSwitchover(ctx context.Context, n *lab.Node, client *lab.Load) error {
	if _, err := client.LongestGap(ctx, time.Minute); err != nil { // starts a new measurement
		return err
	}
	begin, before := time.Now(), client.Progress()
	d.printEvent(begin, "command", "resilver switch "+n.Name)
	var s model.SwitchoverResult
	if err := n.Ask(ctx, &s, "switch", n.Name); err != nil {
		return err
	}
	d.printEvent(begin, "promoted", s.To+" replaced "+s.From+" as the primary")
	downtime, err := client.LongestGap(ctx, time.Minute)
	if err != nil {
		return err
	}
	if primary, err := d.cluster.Primary(ctx); err != nil || primary != n {
		return errors.Join(errors.New(n.Name+" should be the only writable node, but is not"), err)
	}
	d.printEvent(begin, "writing", fmt.Sprintf("the client now writes to %s; write downtime %.2f s, failed attempts: %d",
		n.Name, downtime.Seconds(), client.Progress().Refused-before.Refused))
	if err := d.cluster.WaitAgreed(ctx, time.Minute); err != nil {
		return err
	}
	d.printEvent(begin, "repointed", "the other two nodes now replicate from "+n.Name)
	return nil
}

// takeSnapshot asks the sidecar of a node for what the story needs next; what it
// cannot answer now is left out.
func takeSnapshot(ctx context.Context, n *lab.Node, since time.Time, told milestone) snapshot {
	var snap snapshot
	if status, err := n.Status(ctx); err == nil {
		snap.self, snap.lease = lab.NodeIn(&status, n.Name), status.Lease
	}
	if told < faultDetected { // a plan that would act takes seconds, by which the next lines would be late
		if plan, err := n.Plan(ctx); err == nil {
			snap.plan = &plan
		}
	}
	if history, err := n.History(ctx); err == nil {
		i := slices.IndexFunc(history, func(r model.Record) bool { return r.Node == n.Name && r.Started.After(since) })
		if i >= 0 {
			snap.record = &history[i]
		}
	}
	return snap
}

func (d *demo) checkDataAndSummarize(ctx context.Context) error {
	result, err := d.cluster.Check(ctx, time.Minute)
	if err != nil {
		return err
	}
	d.printLine("%s", result)
	fmt.Fprintf(d.Out, "\n%s\n", d.summaryTable())
	if !result.OK() {
		return errors.New("data differs between the nodes")
	}
	d.printLine("resilver fixed both replicas and replaced the primary automatically; the demo took %.0f s", time.Since(d.startedAt).Seconds())
	return nil
}

func (d *demo) summaryTable() string {
	heals := table.Table{{"NODE", "FAULT", "DETECTED", "FIXED BY", "FROM", "DOWNTIME", "TOTAL"}}
	for _, a := range d.healings {
		outage := "-"
		if a.record.OutageSeconds != nil {
			outage = fmt.Sprintf("%.1f s", *a.record.OutageSeconds)
		}
		what, step, from := fmt.Sprintf("clone of %.0f MB", megabytes(a.record.Bytes)), state.StepStage, a.record.Donor
		if isRepair(&a.record) {
			what, step, from = "repair of "+model.FormatRowCount(a.record.Repaired.Added), state.StepRepair, a.record.Repaired.From
		}
		heals.Add(a.node, a.fault, fmt.Sprintf("after %.1f s", a.detectedAfter.Seconds()), fmt.Sprintf("%s in %.1f s", what, lab.StepSeconds(&a.record, step)),
			from, outage, fmt.Sprintf("%.1f s", a.healedAfter.Seconds()))
	}
	return heals.Text()
}

func (d *demo) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
	defer cancel()
	d.endProgressLine()
	if err := d.cluster.Down(ctx); err != nil {
		return err
	}
	d.printLine("stopped the cluster and deleted its directory, %s", filepath.Base(d.cluster.Dir))
	return nil
}

// printProgress shows the progress of a copy: in place on a terminal, else a line for
// every quarter of it.
func (d *demo) printProgress(p *state.Progress) {
	text := formatProgressBar(p)
	if text == "" {
		d.lastQuarter = 0
		return
	}
	if d.Live {
		fmt.Fprintf(d.Out, "\r%25s%s\x1b[K", "", text)
		d.progressLineOpen = true
		return
	}
	if quarter := p.Bytes * 4 / p.BytesTotal; quarter != d.lastQuarter {
		d.lastQuarter = quarter
		fmt.Fprintf(d.Out, "%25s%s\n", "", text)
	}
}

func (d *demo) endProgressLine() {
	if d.progressLineOpen {
		fmt.Fprintln(d.Out)
		d.progressLineOpen = false
	}
}

func (d *demo) printHeading(text string) {
	d.endProgressLine()
	fmt.Fprintf(d.Out, "\n%s\n", text)
}

func (d *demo) printLine(format string, args ...any) {
	d.endProgressLine()
	fmt.Fprintf(d.Out, "  "+format+"\n", args...)
}

// printEvent prints a line of the timeline, with the time since the fault.
func (d *demo) printEvent(begin time.Time, what, text string) {
	d.endProgressLine()
	fmt.Fprintf(d.Out, "  %6.1f s  %-12s %s\n", time.Since(begin).Seconds(), what, text)
}

// indentWriter sets what another prints a little to the right.
type indentWriter struct{ out io.Writer }

func (w indentWriter) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		if _, err := w.out.Write(append([]byte("  "), line...)); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}
