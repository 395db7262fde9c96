package bench

import (
	"fmt"
	"slices"
)

// The units of figures and goals.
const (
	unitSeconds          = "s"
	unitMilliseconds     = "ms"
	unitMicroseconds     = "µs"
	unitCommitsPerSecond = "commits/s"
	unitMegabytes        = "MB"
	unitPercent          = "%"
	unitKilobytes        = "kB"
	unitPages            = "pages"
	unitRows             = "rows"
	unitRatio            = "×"
	unitNone             = ""
)

// Figure is a quantity that is measured once per round, with its values.
type Figure struct {
	Name    string    `json:"name"`    // identifies the figure in goals and in stored results
	Section string    `json:"section"` // heading of its table in the terminal
	Text    string    `json:"text"`    // label of its row in the terminal
	Unit    string    `json:"unit"`
	Values  []float64 `json:"values"` // in the order of the rounds
	Median  float64   `json:"median"`
}

// noFigure is passed in place of an optional figure that should not be measured.
var noFigure = Figure{}

// atSize returns the variant of a figure for one data size, which is in MB or in tables.
func (f Figure) atSize(size int) Figure {
	f.Name = fmt.Sprintf("%s.%d", f.Name, size)
	return f
}

// median returns the middle value, or the mean of the two middle values. It returns 0 if there are no values.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}

	sorted := slices.Sorted(slices.Values(values))
	middle := len(sorted) / 2
	if len(sorted)%2 == 1 {
		return sorted[middle]
	}
	return (sorted[middle-1] + sorted[middle]) / 2
}

// figures holds all figures of a run, in the order in which they are printed.
type figures []Figure

// declare appends figures without values to a section. Declaring them before the run makes their order independent
// of the rotating order of the measurements.
func (figs *figures) declare(section string, list ...Figure) {
	for _, figure := range list {
		figure.Section = section
		figure.Values = []float64{}
		*figs = append(*figs, figure)
	}
}

// add records one round's value of the named figure. It panics if the figure was not declared, which is a bug.
func (figs figures) add(name string, value float64) {
	figure := figs.find(name)
	if figure == nil {
		panic("bench: no figure " + name)
	}
	figure.Values = append(figure.Values, value)
	figure.Median = median(figure.Values)
}

// find returns the named figure, or nil.
func (figs figures) find(name string) *Figure {
	for i := range figs {
		if figs[i].Name == name {
			return &figs[i]
		}
	}
	return nil
}

// withValues returns the figures that were measured at least once.
func (figs figures) withValues() figures {
	return slices.DeleteFunc(slices.Clone(figs), func(f Figure) bool { return len(f.Values) == 0 })
}

func (figs figures) medianOf(name string) (value float64, measured bool) {
	figure := figs.find(name)
	if figure == nil || len(figure.Values) == 0 {
		return 0, false
	}
	return figure.Median, true
}

// formatQuantity formats a value with its unit.
func formatQuantity(value float64, unit string) string {
	text := fmt.Sprintf("%.*f", decimalPlaces(value, unit), value)
	if unit == unitNone {
		return text
	}
	return text + " " + unit
}

// decimalPlaces returns the number of decimal places that are meaningful for a value of this size and unit.
func decimalPlaces(value float64, unit string) int {
	switch unit {
	case unitMicroseconds, unitMilliseconds, unitCommitsPerSecond, unitPages, unitRows, unitKilobytes:
		return 0
	case unitNone:
		return 1
	case unitMegabytes:
		if value >= 100 {
			return 0
		}
		if value >= 1 {
			return 1
		}
	case unitSeconds:
		if value >= 20 {
			return 1
		}
	}
	return 2
}
