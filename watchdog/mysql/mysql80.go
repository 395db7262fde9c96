//go:build mysql80

package mysql

import "resilver/watchdog/series/seriestest"

// A binary built with the tag mysql80 treats every MySQL server as version 8.0. Tests use that, because real 8.0
// servers are not available everywhere.
func init() { disguise = seriestest.Disguise }
