package bench

import (
	"slices"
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
	return &Options{Engine: r.Engine, DataMB: r.DataMB, SmallMB: r.SmallMB}
}
