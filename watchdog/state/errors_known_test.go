package state

import (
	"slices"
	"strconv"
	"testing"

	"resilver/watchdog/series"
)

func TestErrorNumbersExistInASupportedSeries(t *testing.T) {
	for _, r := range errorTable() {
		engines := []string{r.engine}
		if r.engine == anyEngine {
			engines = []string{mysql, mariadb}
		}
		for _, engine := range engines {
			if !slices.ContainsFunc(series.Versions(engine), func(v int) bool { return series.Has(engine, v, series.Error, strconv.Itoa(r.errno)) }) {
				t.Errorf("%d: not known of %s", r.errno, engine)
			}
		}
	}
}
