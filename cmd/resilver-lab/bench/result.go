package bench

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Result is the outcome of running one part on one engine. The fields from DataMB to Idle repeat the run's [Options].
type Result struct {
	Part            string    `json:"part,omitempty"` // empty in old results, from when the copy part was the only one
	Engine          string    `json:"engine"`
	Server          string    `json:"server"`   // the server's name and version
	ResilverVersion string    `json:"resilver"` // the output of `resilver version`
	Machine         Machine   `json:"machine"`
	Command         string    `json:"command"`
	Time            time.Time `json:"time"` // when the run started
	DurationSeconds float64   `json:"took_seconds"`
	DataMB          int       `json:"data_mb"`
	SmallMB         int       `json:"small_mb"`
	PoolMB          int       `json:"pool_mb"`
	Tables          int       `json:"tables,omitempty"`
	Transactions    int       `json:"transactions,omitempty"`
	Rounds          int       `json:"rounds"`
	Rate            int       `json:"rate"`
	Soak            float64   `json:"soak_seconds"`
	Idle            float64   `json:"idle_seconds"`
	Baseline        string    `json:"baseline,omitempty"` // the tool that the backup part has compared resilver with
	Figures         []Figure  `json:"figures"`
	Verdicts        []Verdict `json:"verdicts"`
}

// AllGoalsMet reports whether the run has at least one goal, and has met all of its goals.
func (r *Result) AllGoalsMet() bool {
	return len(r.Verdicts) > 0 && !slices.ContainsFunc(r.Verdicts, func(v Verdict) bool { return !v.Met })
}

// options returns those options of the run that determine its figures and goals.
func (r *Result) options() *Options {
	return &Options{
		Engine:  r.Engine,
		DataMB:  r.DataMB,
		SmallMB: r.SmallMB,
		Tables:  r.Tables,
	}
}

// partName returns the name of the part that was run. Results without a name are from the copy part.
func (r *Result) partName() string { return cmp.Or(r.Part, PartCopy) }

// storedResult is the format of a run in results/. It omits the labels, units, sections, medians and verdicts, because
// the code can derive them from the values.
type storedResult struct {
	Result
	// Judged overrides the measured values of goals, by goal text. It is for runs whose figures survive only as
	// rounded values.
	Judged map[string]float64 `json:"judged"`
	// Values holds the value of each round, by figure name.
	Values map[string][]float64 `json:"values"`
}

// ParseResults parses results in either of two formats. The output of `resilver-lab bench -o json` is returned unchanged.
// Results in the format of results/ are evaluated against the current goals.
func ParseResults(text []byte) ([]*Result, error) {
	var entries []storedResult
	if err := json.Unmarshal(text, &entries); err != nil {
		return nil, err
	}

	var results []*Result
	for _, entry := range entries {
		if entry.Values != nil {
			if err := entry.restoreDerivedFields(); err != nil {
				return nil, err
			}
		}
		results = append(results, &entry.Result)
	}
	return results, nil
}

// restoreDerivedFields computes the figures and verdicts from the stored values.
func (stored *storedResult) restoreDerivedFields() error {
	part, err := findPart(stored.partName())
	if err != nil {
		return err
	}

	figs := part.figures(stored.options())
	for name, values := range stored.Values {
		if figs.find(name) == nil {
			return fmt.Errorf("%s of %s has no figure %q", part.name, stored.Engine, name)
		}
		for _, value := range values {
			figs.add(name, value)
		}
	}

	part.addFiguresAndVerdicts(&stored.Result, figs)
	for i, verdict := range stored.Verdicts {
		if value, overridden := stored.Judged[verdict.Goal]; overridden {
			stored.Verdicts[i].evaluate(value, true)
		}
	}
	return nil
}

// EncodeForStorage encodes results in the format of the files in results/: JSON with one line for each run's metadata, and one
// for each figure's values. It fails if a part or a figure is unknown.
func EncodeForStorage(results []*Result) ([]byte, error) {
	var errs []error
	toJSON := func(value any) string {
		text, err := json.Marshal(value)
		errs = append(errs, err)
		return string(text)
	}

	var runs []string
	for _, result := range results {
		stored := storedResult{Result: *result, Values: map[string][]float64{}}
		var valueLines []string
		for _, figure := range result.Figures {
			stored.Values[figure.Name] = figure.Values
			valueLines = append(valueLines, "  "+toJSON(figure.Name)+": "+toJSON(figure.Values))
		}
		errs = append(errs, stored.restoreDerivedFields()) // only checks that the part and its figures are known

		// The two nil fields shadow those of the embedded Result, so that they are omitted.
		metadata := toJSON(struct {
			*Result
			Figures  any `json:"figures,omitempty"`
			Verdicts any `json:"verdicts,omitempty"`
		}{Result: result})
		runs = append(runs, strings.TrimSuffix(metadata, "}")+`,"values":{`+"\n"+strings.Join(valueLines, ",\n")+"}}")
	}

	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("record the results: %w", err)
	}
	return []byte("[" + strings.Join(runs, ",\n") + "]\n"), nil
}
