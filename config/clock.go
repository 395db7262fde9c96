package config

import (
	"slices"
	"sort"
	"time"
)

// InstantsShowing returns when the clocks in zone show what those in UTC show at wall, in ascending order. There is no such
// instant if the clocks skip that time, and there are two if they repeat it.
func InstantsShowing(wall time.Time, zone *time.Location) (instants []time.Time) {
	for _, nearby := range []time.Time{wall.Add(-day), wall.Add(day)} {
		offset := offsetAt(nearby, zone)
		t := wall.Add(-offset).In(zone)
		if offsetAt(t, zone) == offset && !slices.ContainsFunc(instants, t.Equal) {
			instants = append(instants, t)
		}
	}
	return instants
}

// endOfGap returns the instant at which the clocks in zone skip wall.
func endOfGap(wall time.Time, zone *time.Location) time.Time {
	before, after := offsetAt(wall.Add(-day), zone), offsetAt(wall.Add(day), zone)
	earliest := wall.Add(-after)
	seconds := sort.Search(int((after-before)/time.Second), func(i int) bool {
		return offsetAt(earliest.Add(time.Duration(i)*time.Second), zone) == after
	})
	return earliest.Add(time.Duration(seconds) * time.Second)
}

func offsetAt(t time.Time, zone *time.Location) time.Duration {
	_, seconds := t.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}
