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
	Tables   int       `json:"tables,omitempty"`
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

// options are those of the run that its figures and goals go by.
func (r *Result) options() *Options {
	return &Options{Engine: r.Engine, DataMB: r.DataMB, SmallMB: r.SmallMB, Tables: r.Tables}
}

// partName is the name of the part that the run is of.
func (r *Result) partName() string { return cmp.Or(r.Part, OfCopies) }

// storedResult is a run as results/ keeps it for the manual: without texts, units, sections, medians
// and verdicts, which the code has.
type storedResult struct {
	Result
	// Judged are the values of goals in a run of which only rounded values are left.
	Judged map[string]float64   `json:"judged"`
	Values map[string][]float64 `json:"values"` // of each figure's rounds
}

// Read reads results as -o json prints them, which are taken as they are, or as Record writes
// them, which are judged by today's goals.
func Read(text []byte) ([]*Result, error) {
	var records []storedResult
	if err := json.Unmarshal(text, &records); err != nil {
		return nil, err
	}
	var all []*Result
	for _, rec := range records {
		if rec.Values != nil {
			if err := rec.restoreDerivedFields(); err != nil {
				return nil, err
			}
		}
		all = append(all, &rec.Result)
	}
	return all, nil
}

// restoreDerivedFields fills in what a record leaves out.
func (rec *storedResult) restoreDerivedFields() error {
	p, err := findPart(rec.partName())
	if err != nil {
		return err
	}
	fs := p.figures(rec.options())
	for name, values := range rec.Values {
		if fs.find(name) == nil {
			return fmt.Errorf("%s of %s has no figure %q", p.name, rec.Engine, name)
		}
		for _, v := range values {
			fs.add(name, v)
		}
	}
	p.addFiguresAndVerdicts(&rec.Result, fs)
	for i, v := range rec.Verdicts {
		if value, there := rec.Judged[v.Goal]; there {
			rec.Verdicts[i].evaluate(value, true)
		}
	}
	return nil
}

// Record writes results as results/ keeps them: a line for each run, and one for each figure.
func Record(results []*Result) ([]byte, error) {
	var errs []error
	compact := func(v any) string {
		text, err := json.Marshal(v)
		errs = append(errs, err)
		return string(text)
	}
	var runs []string
	for _, r := range results {
		rec := storedResult{Result: *r, Values: map[string][]float64{}}
		var lines []string
		for _, f := range r.Figures {
			rec.Values[f.Name] = f.Values
			lines = append(lines, "  "+compact(f.Name)+": "+compact(f.Values))
		}
		errs = append(errs, rec.restoreDerivedFields())
		head := compact(struct {
			*Result
			Figures  any `json:"figures,omitempty"` // these two hide the result's
			Verdicts any `json:"verdicts,omitempty"`
		}{Result: r})
		runs = append(runs, strings.TrimSuffix(head, "}")+`,"values":{`+"\n"+strings.Join(lines, ",\n")+"}}")
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("record the results: %w", err)
	}
	return []byte("[" + strings.Join(runs, ",\n") + "]\n"), nil
}
