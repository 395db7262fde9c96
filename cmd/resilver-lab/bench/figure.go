package bench

import (
	"fmt"
	"slices"
)

// Units of figures.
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
	unitNone             = ""
)

// Figure is one thing that was measured, once a round. Its name is what it is
// judged by and found by in the JSON.
type Figure struct {
	Name    string    `json:"name"`
	Section string    `json:"section"`
	Text    string    `json:"text"` // for a terminal
	Unit    string    `json:"unit"`
	Values  []float64 `json:"values"` // in the order of the rounds
	Median  float64   `json:"median"`
}

// noFigure is asked for where nothing is to be noted.
var noFigure = Figure{}

// median is the middle of the values, or the mean of the two in the middle; 0
// where there is none.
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

// figures are all figures of a run, in the order in which they are shown.
type figures []Figure

// declare puts a figure in its place before anything is measured: rounds that
// rotate would else decide on the order.
func (fs *figures) declare(section string, list ...Figure) {
	for _, f := range list {
		f.Section, f.Values = section, []float64{}
		*fs = append(*fs, f)
	}
}

// add notes one round's value. A name that was not declared is a mistake of
// this program.
func (fs figures) add(name string, value float64) {
	f := fs.find(name)
	if f == nil {
		panic("bench: no figure " + name)
	}
	f.Values = append(f.Values, value)
	f.Median = median(f.Values)
}

func (fs figures) find(name string) *Figure {
	for i := range fs {
		if fs[i].Name == name {
			return &fs[i]
		}
	}
	return nil
}

// withValues are the figures that have values.
func (fs figures) withValues() figures {
	return slices.DeleteFunc(slices.Clone(fs), func(f Figure) bool { return len(f.Values) == 0 })
}

// medianOf is a figure's median, and whether there is one.
func (fs figures) medianOf(name string) (float64, bool) {
	f := fs.find(name)
	if f == nil || len(f.Values) == 0 {
		return 0, false
	}
	return f.Median, true
}

// formatQuantity writes a value with its unit, in as many digits as mean something.
func formatQuantity(value float64, unit string) string {
	digits := 2
	switch {
	case unit == unitMicroseconds, unit == unitCommitsPerSecond:
		digits = 0
	case unit == unitMilliseconds || unit == unitPages || unit == unitRows || unit == unitKilobytes || unit == unitMegabytes && value >= 100:
		digits = 0
	case unit == unitMegabytes && value >= 1 || unit == unitNone || unit == unitSeconds && value >= 20:
		digits = 1
	}
	text := fmt.Sprintf("%.*f", digits, value)
	if unit == unitNone {
		return text
	}
	return text + " " + unit
}

// atSize is the figure at one size.
func (f Figure) atSize(mb int) Figure {
	f.Name = fmt.Sprintf("%s.%d", f.Name, mb)
	return f
}
