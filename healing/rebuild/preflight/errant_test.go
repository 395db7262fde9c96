package preflight

import (
	"errors"
	"testing"
	"time"

	"resilver/healing/rows/archive"
)

// TestErrantTraceIsCachedByItsCost also checks that an inconclusive trace expires sooner.
func TestErrantTraceIsCachedByItsCost(t *testing.T) {
	never := &archive.NotArchivableError{Reason: "purged"}
	for name, c := range map[string]struct {
		ago, took time.Duration
		err       error
		fresh     bool
	}{
		"just now":              {time.Second, time.Second, nil, true},
		"a while ago":           {61 * time.Second, time.Second, nil, false},
		"a while ago, and long": {30 * time.Minute, 2 * time.Minute, nil, true},
		"purged":                {50 * time.Second, 0, never, true},
		"no tool":               {11 * time.Second, 0, errors.New("no tool"), false},
		"not done in time":      {11 * time.Second, time.Minute, errors.New("not done"), true},
		"never":                 {time.Since(time.Time{}), 0, nil, false},
	} {
		if got := (cachedErrantTrace{at: time.Now().Add(-c.ago), took: c.took, err: c.err}).isFresh(); got != c.fresh {
			t.Errorf("%s: fresh %t", name, got)
		}
	}
}
