package state

import (
	"testing"
	"time"
)

// TestReportedUptimeAndDowntime also covers since when a server has been writable.
func TestReportedUptimeAndDowntime(t *testing.T) {
	at := func(seconds int) time.Time { return now.Add(time.Duration(seconds) * time.Second) }
	look := func(seconds, started int, opened bool) *Observation {
		return &Observation{At: at(seconds), Reachable: true, StartedAt: at(started), MadeWritable: opened}
	}
	for name, c := range map[string]struct {
		looks          []*Observation // the first is of an earlier process, from before the machine was started
		up, away, open float64        // at the last one
	}{
		"it runs on":                         {[]*Observation{look(0, -50, false), look(5, -50, false)}, 55, 0, 0},
		"it was down":                        {[]*Observation{look(0, -50, false), look(30, 20, false), look(31, 20, false)}, 11, 20, 0},
		"it was down while this sidecar ran": {[]*Observation{look(0, -50, false), look(5, -50, false), {At: at(6), Failure: FailureDown}, look(30, 20, false)}, 10, 14, 0},
		"it was full, and then restarted":    {[]*Observation{look(0, -50, false), look(5, -50, false), {At: at(6), Failure: FailureFull}, look(30, 29, false)}, 1, 0, 0},
		"only the sidecar was down":          {[]*Observation{look(2, -50, false), look(30, 29, false)}, 1, 0, 0},
		"made writable":                      {[]*Observation{look(0, -50, false), look(5, -50, false), look(7, -50, true), look(9, -50, true)}, 59, 0, 2},
		"made writable at an unknown time":   {[]*Observation{look(0, -50, false), look(5, -50, true)}, 55, 0, 55},
		"read-only again":                    {[]*Observation{look(0, -50, false), look(5, -50, false), look(7, -50, true), look(9, -50, false)}, 59, 0, 0},
		"the clock of its start wavers":      {[]*Observation{look(0, -50, false), look(5, -50, false), look(7, -49, false)}, 57, 0, 0},
	} {
		var r uptime
		last := c.looks[0]
		for _, obs := range c.looks[1:] {
			if r = r.next(last, obs, at(1)); obs.Reachable {
				last = obs
			}
		}
		var told Report
		if r.addTo(&told, c.looks[len(c.looks)-1].At); told.UptimeSeconds != c.up || told.DowntimeSeconds != c.away || told.WritableSeconds != c.open {
			t.Errorf("%s: up %.0f, away %.0f, open %.0f", name, told.UptimeSeconds, told.DowntimeSeconds, told.WritableSeconds)
		}
	}
}
