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

func scaleFigures(o *Options) (fs figures) {
	for _, mb := range o.dataSizes() {
		for _, f := range scaleFigureList {
			fs.declare(fmt.Sprintf("Rebuild of %d MB", mb), f.atSize(mb))
		}
	}
	return fs
}

func scalePageRows(o *Options) []pageRow {
	var lines []pageRow
	for _, f := range scaleFigureList {
		lines = append(lines, pageRow{f.Text, f})
	}
	return rowsForEachSize(o, lines)
}

func scaleGoals(o *Options) []goal {
	growth := func(f Figure) func(figures) (float64, bool) {
		return medianRatio(f.atSize(o.DataMB), f.atSize(o.SmallMB))
	}
	const flat = 1.25 // the garbage collector's cycle moves the peak by a few megabytes
	linear := float64(o.DataMB) / float64(max(o.SmallMB, 1))

	return []goal{
		{"time of the large rebuild, relative to the small one", nil, growth(scaleTotal), 1.2 * linear, false, unitRatio},
		{"memory of the replica's sidecar, relative to the small rebuild", nil, growth(scaleRecipientMemory), flat, false, unitRatio},
		{"memory of the donor's sidecar, relative to the small rebuild", nil, growth(scaleDonorMemory), flat, false, unitRatio},
	}
}

// scaleSettings let the large clone use nearly all of the machine's disk.
var scaleSettings = map[string]string{"rebuild.min_free": "1GiB"}

// runScalePart measures the same rebuild in a small and in a large lab.
func (b *bench) runScalePart(ctx context.Context) error {
	b.twoNodes = true // a third copy of the data would only take space
	for _, mb := range b.dataSizes() {
		err := b.withLab(ctx, mb, func(s *testbed, ctx context.Context) error {
			return s.runRounds(ctx, fmt.Sprintf("%d MB", mb), measurement{s, "rebuild by resilver", s.rebuildAndSampleMemory})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *testbed) rebuildAndSampleMemory(ctx context.Context) error {
	peak := map[*lab.Node]float64{}
	var sampleErr error
	record, err := s.rebuildFrom(ctx, s.donor, func(state.Step) {
		all, err := s.readSidecarUsage()
		if err != nil {
			sampleErr = err
		}
		for node, used := range all {
			peak[node] = max(peak[node], used.anonymousBytes)
		}
	})
	if err != nil {
		return err
	}

	s.recordDuration(scaleTotal.atSize(s.sizeMB), record.Ended.Sub(record.Started.Time))
	s.recordValue(scaleClone.atSize(s.sizeMB), lab.StepSeconds(record, state.StepStage))
	s.recordValue(scaleDowntime.atSize(s.sizeMB), *record.OutageSeconds)
	s.recordValue(scaleRecipientMemory.atSize(s.sizeMB), peak[s.replica]/1e6)
	s.recordValue(scaleDonorMemory.atSize(s.sizeMB), peak[s.donor]/1e6)
	s.logStepDurations(record)
	return sampleErr
}
