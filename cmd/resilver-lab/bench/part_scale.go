package bench

import (
	"context"
	"fmt"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// Figures of a rebuild. Each is measured at both data sizes.
var (
	scaleTotal           = Figure{Name: "scale.total", Text: "Whole rebuild", Unit: unitSeconds}
	scaleClone           = Figure{Name: "scale.clone", Text: "Of which cloning", Unit: unitSeconds}
	scaleDowntime        = Figure{Name: "scale.downtime", Text: "Replica downtime", Unit: unitSeconds}
	scaleRecipientMemory = Figure{Name: "scale.recipient_memory", Text: "Memory of the replica's sidecar", Unit: unitMegabytes}
	scaleDonorMemory     = Figure{Name: "scale.donor_memory", Text: "Memory of the donor's sidecar", Unit: unitMegabytes}

	scaleFigureList = []Figure{scaleTotal, scaleClone, scaleDowntime, scaleRecipientMemory, scaleDonorMemory}
)

func scaleFigures(opts *Options) (figs figures) {
	for _, sizeMB := range opts.dataSizes() {
		for _, f := range scaleFigureList {
			figs.declare(fmt.Sprintf("Rebuild of %d MB", sizeMB), f.atSize(sizeMB))
		}
	}
	return figs
}

func scalePageRows(opts *Options) []pageRow {
	var rows []pageRow
	for _, f := range scaleFigureList {
		rows = append(rows, pageRow{f.Text, f})
	}
	return rowsForEachSize(opts, rows)
}

// scaleGoals requires that a rebuild's time grows about linearly with the data, and that its memory use stays flat.
func scaleGoals(opts *Options) []goal {
	growthAtMost := func(text string, figure Figure, limit float64) goal {
		return ratioAtMost(text, figure.atSize(opts.DataMB), figure.atSize(opts.SmallMB), limit)
	}
	dataGrowth := float64(opts.DataMB) / float64(max(opts.SmallMB, 1))
	const maxMemoryGrowth = 1.25 // the garbage collector's cycle moves the peak by a few megabytes

	return []goal{
		growthAtMost("time of the large rebuild, relative to the small one", scaleTotal, 1.2*dataGrowth),
		growthAtMost("memory of the replica's sidecar, relative to the small rebuild", scaleRecipientMemory, maxMemoryGrowth),
		growthAtMost("memory of the donor's sidecar, relative to the small rebuild", scaleDonorMemory, maxMemoryGrowth),
	}
}

// scaleSettings let the large clone use nearly all of the machine's disk.
var scaleSettings = map[string]string{"rebuild.min_free": "1GiB"}

// runScalePart measures the same rebuild in a small and in a large cluster.
func (b *bench) runScalePart(ctx context.Context) error {
	b.twoNodes = true // a third copy of the data would only take space
	for _, sizeMB := range b.dataSizes() {
		err := b.withLab(ctx, sizeMB, func(tb *testbed, ctx context.Context) error {
			rebuild := tb.newMeasurement("rebuild by resilver", tb.rebuildAndSampleMemory)
			return tb.runRounds(ctx, fmt.Sprintf("%d MB", sizeMB), rebuild)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// rebuildAndSampleMemory rebuilds the replica, and records the rebuild's times and the sidecars' peak anonymous memory.
func (tb *testbed) rebuildAndSampleMemory(ctx context.Context) error {
	peakBytes := map[*lab.Node]float64{}
	var sampleErr error
	record, err := tb.rebuildFrom(ctx, tb.donor, func(state.Step) {
		usageByNode, err := tb.readSidecarUsage()
		if err != nil {
			sampleErr = err
		}
		for node, usage := range usageByNode {
			peakBytes[node] = max(peakBytes[node], usage.anonymousBytes)
		}
	})
	if err != nil {
		return err
	}

	tb.recordDuration(scaleTotal.atSize(tb.sizeMB), record.Ended.Sub(record.Started.Time))
	tb.recordValue(scaleClone.atSize(tb.sizeMB), lab.StepSeconds(record, state.StepStage))
	tb.recordValue(scaleDowntime.atSize(tb.sizeMB), *record.OutageSeconds)
	tb.recordValue(scaleRecipientMemory.atSize(tb.sizeMB), peakBytes[tb.replica]/1e6)
	tb.recordValue(scaleDonorMemory.atSize(tb.sizeMB), peakBytes[tb.donor]/1e6)
	tb.logStepDurations(record)
	return sampleErr
}
