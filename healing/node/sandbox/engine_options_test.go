package sandbox

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/series"
)

// TestEveryReleaseSeriesKnowsTheOptions matters because an unknown option keeps a temporary mysqld from starting,
// unless it has the loose prefix.
func TestEveryReleaseSeriesKnowsTheOptions(t *testing.T) {
	for flavor, options := range map[string][]string{
		"mysql":   slices.Concat(mySQLIsolationOptions(), mySQLTestStartOptions(), scratchOptions(), slices.Collect(maps.Keys(mySQL.outputPaths))),
		"mariadb": slices.Concat(mariaDBIsolationOptions(), mariaDBTestStartOptions(), mariaDB.replicaOptions, slices.Collect(maps.Keys(mariaDB.outputPaths))),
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
