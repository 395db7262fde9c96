// Package demo implements `make demo`: it breaks the nodes of a lab and narrates how they recover. demo.go runs and
// prints the scenario, and timeline.go turns a sidecar's reports into milestones. failover.go shows the failover.
//
// The sidecars heal automatically; the demo requests only the switchover. This package may import the product, which
// never imports it.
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

// Options configure the demo.
type Options struct {
	Binary string // path to the resilver binary
	Engine string // mysql or mariadb
	Server string // the server's release series, such as 11.8; empty means any
	DataMB int
	Rate   int  // writes per second
	Live   bool // Out is a terminal, so the progress bar can be redrawn in place
	Out    io.Writer
}

const (
	// demoCloneRate limits clones, in bytes per second. On a single machine, they would otherwise be too fast to watch.
	demoCloneRate = "64MiB"
	// demoBrokenFor is how long a fault must last before resilver heals it.
	demoBrokenFor = "5s"
	// healTimeout limits each repair, rebuild and rejoin.
	healTimeout = 3 * time.Minute
)

// demo is the state of a running demo.
type demo struct {
	Options
	cluster          *lab.Cluster
	startedAt        time.Time
	progressLineOpen bool  // the last line on the terminal is a progress bar without a newline
	lastQuarter      int64 // completed quarters of the clone when progress was last printed, if Live is false
	healings         []healing
}

// healing is one repair or rebuild, for the summary table at the end.
type healing struct {
	node          string
	fault         string
	detectedAfter time.Duration // since the fault
	healedAfter   time.Duration // since the fault
	record        model.Record
}

// Run starts three nodes under steady writes, and demonstrates a row repair, a rebuild, a switchover and a failover.
// It returns an error if any of them fails or if data is lost. It removes the cluster before it returns.
func Run(ctx context.Context, opts Options) (err error) {
	d := &demo{Options: opts, startedAt: time.Now()}
	engineTitle, err := lab.EngineTitle(d.Engine)
	if err != nil {
		return err
	}

	dir, err := lab.NewDir("demo")
	if err != nil {
		return err
	}
	removeLab, err := lab.StartCleanupProcess(dir)
	if err != nil {
		return errors.Join(err, os.Remove(dir))
	}
	defer func() { err = errors.Join(err, removeLab()) }()

	d.printHeading("Starting three " + engineTitle + " servers on this machine, each with a resilver sidecar")
	d.cluster, err = lab.Up(ctx, lab.Options{
		Dir:    dir,
		Engine: d.Engine,
		Series: d.Server,
		Binary: d.Binary,
		DataMB: d.DataMB,
		Out:    indentWriter{d.Out},
		SidecarConfig: map[string]string{
			"donor.max_rate":      demoCloneRate,
			"policy.broken_for":   demoBrokenFor,
			"policy.open_primary": "auto",
			"policy.failover":     "auto",
			"policy.semi_sync":    "auto",
		},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.cleanUp(ctx)) }()

	return d.run(ctx)
}

// run starts a writing client on the running cluster, shows all scenarios, and checks for data loss.
func (d *demo) run(ctx context.Context) (err error) {
	d.printLine("db1 is the primary, db2 and db3 are replicas; each has %d MB of data", d.DataMB)
	if err := d.cluster.Node(1).WaitReadyForLosslessFailover(ctx, time.Minute); err != nil {
		return err
	}
	d.printLine("automatic failover is on, and resilver has set up semi-sync (policy.semi_sync: auto)")

	client, err := d.cluster.StartClientLoad(ctx, d.Rate, d.cluster.Addresses()...)
	if err != nil {
		return err
	}
	defer func() {
		_, stopErr := client.Stop()
		err = errors.Join(err, stopErr)
	}()
	d.printLine("a client writes %d rows per second to the primary and records every acknowledged write", d.Rate)
	d.printLine("demo settings: resilver acts %s after a fault (default: 1m), and clones are throttled to %s/s",
		demoBrokenFor, demoCloneRate)
	d.printLine("status page: http://%s/", d.cluster.Node(1).HTTPAddress())

	if err := d.showScenarios(ctx, client); err != nil {
		return err
	}

	d.printHeading("Checking for data loss")
	result, err := client.Stop()
	if err != nil {
		return err
	}
	d.printLine("the client recorded %d acknowledged rows", result.Acknowledged)
	return d.checkDataAndSummarize(ctx)
}

func (d *demo) showScenarios(ctx context.Context, client *lab.Load) error {
	d.printHeading("Row repair: a missing row stops replication on db2")
	if err := d.showHealing(ctx, d.cluster.Node(2), "row-missing"); err != nil {
		return err
	}

	d.printHeading("Full rebuild: db3 needs binary logs that the primary has purged")
	if err := d.showHealing(ctx, d.cluster.Node(3), "purged"); err != nil {
		return err
	}

	d.printHeading("Switchover: an operator promotes db2 while the client writes")
	if err := d.showSwitchover(ctx, d.cluster.Node(2), client); err != nil {
		return err
	}

	d.printHeading("Failover: the primary db2 dies while the client writes")
	return d.showFailover(ctx, d.cluster.Node(2), client)
}

// showHealing injects a fault into a replica, and prints each milestone until the replica's sidecar has healed it.
func (d *demo) showHealing(ctx context.Context, node *lab.Node, faultName string) error {
	fault, err := lab.FaultNamed(faultName)
	if err != nil {
		return err
	}
	start := time.Now()
	if err := d.cluster.InjectFault(ctx, node, faultName); err != nil {
		return err
	}
	d.printEvent(start, "fault", fault.Summary)

	timeline := newTimeline(node.Name)
	var snap snapshot
	err = lab.WaitFor(ctx, healTimeout, node.Name+" to heal", func(ctx context.Context) (bool, string) {
		snap = takeSnapshot(ctx, node, start, timeline.lastReported)
		for _, event := range timeline.advance(time.Now(), snap) {
			d.printEvent(start, event.milestone.String(), event.text)
		}
		if snap.self != nil {
			d.printProgress(snap.self.Rebuild)
		}
		return snap.record != nil && snap.record.Outcome != "", timeline.lastReported.String()
	})
	if err != nil {
		return err
	}
	if snap.record.Outcome != model.Healed {
		return fmt.Errorf("the rebuild of %s finished with outcome %s: %s", node.Name, snap.record.Outcome, snap.record.Error)
	}

	d.healings = append(d.healings, healing{
		node:          node.Name,
		fault:         faultName,
		record:        *snap.record,
		detectedAfter: timeline.reachedAt[faultDetected].Sub(start),
		healedAfter:   timeline.reachedAt[replicationResumed].Sub(start),
	})
	return d.cluster.WaitAllHealthy(ctx, time.Minute)
}

// showSwitchover runs `resilver switch`, and shows that the client's writes go to the new primary.
func (d *demo) showSwitchover(ctx context.Context, candidate *lab.Node, client *lab.Load) error {
	if _, err := client.LongestGap(ctx, time.Minute); err != nil { // starts a new measurement
		return err
	}
	start := time.Now()
	failuresBefore := client.Progress().Failed

	d.printEvent(start, "command", "resilver switch "+candidate.Name)
	var switchover model.SwitchoverResult
	if err := candidate.RunResilverJSON(ctx, &switchover, "switch", candidate.Name); err != nil {
		return err
	}
	d.printEvent(start, "promoted", switchover.To+" replaced "+switchover.From+" as the primary")

	downtime, err := client.LongestGap(ctx, time.Minute)
	if err != nil {
		return err
	}
	if primary, err := d.cluster.Primary(ctx); err != nil || primary != candidate {
		return errors.Join(errors.New(candidate.Name+" should be the only writable node, but is not"), err)
	}
	d.printEvent(start, "writing", fmt.Sprintf("the client now writes to %s; write downtime %.2f s, failed attempts: %d",
		candidate.Name, downtime.Seconds(), client.Progress().Failed-failuresBefore))

	if err := d.cluster.WaitAllHealthy(ctx, time.Minute); err != nil {
		return err
	}
	d.printEvent(start, "repointed", "the other two nodes now replicate from "+candidate.Name)
	return nil
}

// takeSnapshot queries a node's sidecar, and omits the parts that fail. It ignores history records that started before
// since.
func takeSnapshot(ctx context.Context, node *lab.Node, since time.Time, lastReported milestone) snapshot {
	var snap snapshot
	if status, err := node.Status(ctx); err == nil {
		snap.self = lab.FindNodeStatus(&status, node.Name)
		snap.lease = status.Lease
	}

	// The plan is requested only until the fault is detected. Once the sidecar is ready to act, that request takes
	// seconds, which would delay the next events.
	if lastReported < faultDetected {
		if plan, err := node.Plan(ctx); err == nil {
			snap.plan = &plan
		}
	}

	if history, err := node.RebuildHistory(ctx); err == nil {
		i := slices.IndexFunc(history, func(r model.Record) bool { return r.Node == node.Name && r.Started.After(since) })
		if i >= 0 {
			snap.record = &history[i]
		}
	}
	return snap
}

// checkDataAndSummarize compares the data of all nodes and prints the summary table. It fails if the data differs.
func (d *demo) checkDataAndSummarize(ctx context.Context) error {
	result, err := d.cluster.CheckData(ctx, time.Minute)
	if err != nil {
		return err
	}

	d.printLine("%s", result)
	fmt.Fprintf(d.Out, "\n%s\n", d.summaryTable())
	if !result.OK() {
		return errors.New("data differs between the nodes")
	}

	d.printLine("resilver fixed both replicas and replaced the primary automatically; the demo took %.0f s",
		time.Since(d.startedAt).Seconds())
	return nil
}

// summaryTable formats a table with a row for each repair and rebuild.
func (d *demo) summaryTable() string {
	summary := table.Table{{"NODE", "FAULT", "DETECTED", "FIXED BY", "FROM", "DOWNTIME", "TOTAL"}}
	for _, healing := range d.healings {
		record := &healing.record
		downtime := "-"
		if record.OutageSeconds != nil {
			downtime = fmt.Sprintf("%.1f s", *record.OutageSeconds)
		}

		method := fmt.Sprintf("clone of %.0f MB", megabytes(record.Bytes))
		step := state.StepStage
		source := record.Donor
		if isRepair(record) {
			method = "repair of " + model.FormatRowCount(record.Repaired.Added)
			step = state.StepRepair
			source = record.Repaired.From
		}

		detected := fmt.Sprintf("after %.1f s", healing.detectedAfter.Seconds())
		fixedBy := fmt.Sprintf("%s in %.1f s", method, lab.StepSeconds(record, step))
		total := fmt.Sprintf("%.1f s", healing.healedAfter.Seconds())
		summary.Add(healing.node, healing.fault, detected, fixedBy, source, downtime, total)
	}
	return summary.Text()
}

// cleanUp stops and deletes the cluster, even if ctx has been cancelled.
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

// printProgress shows the progress bar of a clone. On a terminal it redraws the bar in place. Otherwise it prints a
// line for each quarter of the clone.
func (d *demo) printProgress(progress *state.Progress) {
	bar := formatProgressBar(progress)
	if bar == "" {
		d.lastQuarter = 0
		return
	}

	if d.Live {
		fmt.Fprintf(d.Out, "\r%25s%s\x1b[K", "", bar)
		d.progressLineOpen = true
		return
	}

	if quarter := progress.Bytes * 4 / progress.BytesTotal; quarter != d.lastQuarter {
		d.lastQuarter = quarter
		fmt.Fprintf(d.Out, "%25s%s\n", "", bar)
	}
}

// endProgressLine ends the line of the progress bar, if there is one, so that further output starts on a new line.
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

// printEvent prints a line of the timeline, with the time that has elapsed since start.
func (d *demo) printEvent(start time.Time, label, text string) {
	d.endProgressLine()
	fmt.Fprintf(d.Out, "  %6.1f s  %-12s %s\n", time.Since(start).Seconds(), label, text)
}

// indentWriter indents each line that is written to it by two spaces.
type indentWriter struct{ out io.Writer }

func (w indentWriter) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		if _, err := w.out.Write(append([]byte("  "), line...)); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}
