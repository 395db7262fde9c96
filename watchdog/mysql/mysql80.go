//go:build mysql80

package mysql

import "resilver/watchdog/series/seriestest"

// init makes every MySQL server appear to be version 8.0, by wrapping each connection. It is compiled only with the
// build tag mysql80. Tests use that tag, because real 8.0 servers are not available everywhere.
func init() { disguise = seriestest.Disguise }
