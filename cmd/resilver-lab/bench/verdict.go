package bench

import (
	"fmt"
	"slices"
	"strings"

	"resilver/cmd/resilver-lab/table"
)

// Verdict states whether a run has met one goal.
type Verdict struct {
	Goal  string  `json:"goal"`
	Value float64 `json:"value"`
	Limit float64 `json:"limit"`
	// AtLeast is true if Limit is a minimum, and false if it is a maximum.
	AtLeast bool   `json:"at_least"`
	Unit    string `json:"unit"` // a figure's unit, or × for a ratio
	// Measured is false if the run lacks a figure that the goal needs. The goal is then not met.
	Measured bool `json:"measured"`
	Met      bool `json:"met"`
}

// goal is a performance target: a limit on a value that is computed from the figures of a run.
type goal struct {
	text    string
	engine  string // the only engine that the goal applies to; empty means both
	value   goalValue
	limit   float64
	atLeast bool // limit is a minimum, not a maximum
	unit    string
}

// goalValue computes the value that a goal limits. measured is false if a figure that it needs has no values.
type goalValue func(figures) (value float64, measured bool)

// medianAtMost returns the goal that a figure's median does not exceed limit.
func medianAtMost(text string, figure Figure, limit float64) goal {
	return goal{
		text:  text,
		value: func(figs figures) (float64, bool) { return figs.medianOf(figure.Name) },
		limit: limit,
		unit:  figure.Unit,
	}
}

// medianAtLeast returns the goal that a figure's median is not below limit.
func medianAtLeast(text string, figure Figure, limit float64) goal {
	g := medianAtMost(text, figure, limit)
	g.atLeast = true
	return g
}

// everyRoundAtMost returns the goal that no value of a figure exceeds limit.
func everyRoundAtMost(text string, figure Figure, limit float64) goal {
	return goal{
		text:  text,
		value: maxValue(figure),
		limit: limit,
		unit:  figure.Unit,
	}
}

// ratioAtMost returns the goal that the ratio of two figures' medians does not exceed limit.
func ratioAtMost(text string, numerator, denominator Figure, limit float64) goal {
	return goal{
		text:  text,
		value: medianRatio(numerator, denominator),
		limit: limit,
		unit:  unitRatio,
	}
}

// ratioAtLeast returns the goal that the ratio of two figures' medians is not below limit.
func ratioAtLeast(text string, numerator, denominator Figure, limit float64) goal {
	g := ratioAtMost(text, numerator, denominator, limit)
	g.atLeast = true
	return g
}

// onlyOn returns the same goal, restricted to one database engine.
func (g goal) onlyOn(engine string) goal {
	g.engine = engine
	return g
}

// maxValue returns a function that finds a figure's highest value in any round.
func maxValue(figure Figure) goalValue {
	return func(figs figures) (float64, bool) {
		found := figs.find(figure.Name)
		if found == nil || len(found.Values) == 0 {
			return 0, false
		}
		return slices.Max(found.Values), true
	}
}

// medianRatio returns a function that divides the medians of two figures.
func medianRatio(numerator, denominator Figure) goalValue {
	return func(figs figures) (float64, bool) {
		dividend, hasDividend := figs.medianOf(numerator.Name)
		divisor, hasDivisor := figs.medianOf(denominator.Name)
		if !hasDividend || !hasDivisor || divisor <= 0 {
			return 0, false
		}
		return dividend / divisor, true
	}
}

// evaluateGoals returns a verdict for each goal that applies to engine.
func evaluateGoals(goals []goal, engine string, figs figures) []Verdict {
	var verdicts []Verdict
	for _, g := range goals {
		if g.engine != "" && g.engine != engine {
			continue
		}

		verdict := Verdict{
			Goal:    g.text,
			Limit:   g.limit,
			AtLeast: g.atLeast,
			Unit:    g.unit,
		}
		verdict.evaluate(g.value(figs))
		verdicts = append(verdicts, verdict)
	}
	return verdicts
}

// evaluate stores a value in the verdict, and compares it with the limit.
func (v *Verdict) evaluate(value float64, measured bool) {
	withinLimit := value <= v.Limit
	if v.AtLeast {
		withinLimit = value >= v.Limit
	}

	v.Value = value
	v.Measured = measured
	v.Met = measured && withinLimit
}

// StatusText describes the verdict for the table of goals in the terminal.
func (v *Verdict) StatusText() string {
	switch {
	case !v.Measured:
		return "not measured"
	case v.Met:
		return "met"
	}
	return "NOT met"
}

// formatValue formats the measured value with its unit, or returns a dash if there is none.
func (v *Verdict) formatValue() string {
	if !v.Measured {
		return table.Missing
	}
	return formatQuantity(v.Value, v.Unit)
}

// FormatLimit formats the limit with a comparison sign and its unit, such as "≤ 25 MB".
func (v *Verdict) FormatLimit() string {
	sign := "≤"
	if v.AtLeast {
		sign = "≥"
	}
	return strings.TrimSpace(fmt.Sprintf("%s %g %s", sign, v.Limit, v.Unit))
}
