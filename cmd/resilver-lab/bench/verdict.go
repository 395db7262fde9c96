package bench

import (
	"fmt"
	"slices"
	"strings"

	"resilver/cmd/resilver-lab/table"
)

// Verdict is one goal and whether a run met it.
type Verdict struct {
	Goal  string  `json:"goal"`
	Value float64 `json:"value"`
	Limit float64 `json:"limit"`
	// AtLeast: the value must not be below the limit; else not above it.
	AtLeast bool   `json:"at_least"`
	Unit    string `json:"unit"` // as a figure's; × for a ratio
	// Measured: without a value there is no verdict, and the goal is not met.
	Measured bool `json:"measured"`
	Met      bool `json:"met"`
}

const unitRatio = "×"

// goal is what a run is held against.
type goal struct {
	text    string
	engines []string // nil: both
	value   func(figures) (float64, bool)
	limit   float64
	atLeast bool
	unit    string
}

func medianValue(of Figure) func(figures) (float64, bool) {
	return func(fs figures) (float64, bool) { return fs.medianOf(of.Name) }
}

// maxValue is for what no round may exceed.
func maxValue(of Figure) func(figures) (float64, bool) {
	return func(fs figures) (float64, bool) {
		f := fs.find(of.Name)
		if f == nil || len(f.Values) == 0 {
			return 0, false
		}
		return slices.Max(f.Values), true
	}
}

func medianRatio(above, below Figure) func(figures) (float64, bool) {
	return func(fs figures) (float64, bool) {
		a, ok := fs.medianOf(above.Name)
		b, also := fs.medianOf(below.Name)
		if !ok || !also || b <= 0 {
			return 0, false
		}
		return a / b, true
	}
}

// evaluateGoals holds the figures of an engine against those goals that are its own.
func evaluateGoals(goals []goal, engine string, fs figures) []Verdict {
	var out []Verdict
	for _, g := range goals {
		if g.engines != nil && !slices.Contains(g.engines, engine) {
			continue
		}
		v := Verdict{Goal: g.text, Limit: g.limit, AtLeast: g.atLeast, Unit: g.unit}
		v.evaluate(g.value(fs))
		out = append(out, v)
	}
	return out
}

// evaluate holds a value against the limit.
func (v *Verdict) evaluate(value float64, measured bool) {
	v.Value, v.Measured = value, measured
	v.Met = measured && (v.AtLeast && value >= v.Limit || !v.AtLeast && value <= v.Limit)
}

// Word is the verdict in a word or two.
func (v *Verdict) Word() string {
	switch {
	case !v.Measured:
		return "not measured"
	case v.Met:
		return "met"
	}
	return "NOT met"
}

// formatValue is what was measured, with its unit.
func (v *Verdict) formatValue() string {
	if !v.Measured {
		return table.Missing
	}
	return formatQuantity(v.Value, v.Unit)
}

// Want is the limit with its sign and unit, as ≤ 25 MB.
func (v *Verdict) Want() string {
	sign := "≤"
	if v.AtLeast {
		sign = "≥"
	}
	return strings.TrimSpace(fmt.Sprintf("%s %g %s", sign, v.Limit, v.Unit))
}
