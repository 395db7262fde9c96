package sandbox

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/series"
)

// TestOptionsAreKnown: every series has the options that private servers get, or would
// not start; those with loose before them are no matter.
func TestOptionsAreKnown(t *testing.T) {
	for flavor, options := range map[string][]string{
		"mysql":   slices.Concat(sealedOptions(), rehearsalOptions(), scratchOptions(), slices.Collect(maps.Keys(mySQL.writes))),
		"mariadb": slices.Concat(mariaSealed(), mariaRehearsal(), mariaDB.outward, slices.Collect(maps.Keys(mariaDB.writes))),
	} {
		for _, o := range options {
			name, _, _ := strings.Cut(strings.TrimPrefix(strings.ReplaceAll(o, "_", "-"), "--"), "=")
			for _, version := range series.Versions(flavor) {
				if !strings.HasPrefix(name, "loose-") && !series.Has(flavor, version, series.Option, name) {
					t.Errorf("%s %d does not know %s", flavor, version, o)
				}
			}
		}
	}
}
