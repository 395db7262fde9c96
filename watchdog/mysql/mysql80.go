//go:build mysql80

package mysql

import "resilver/watchdog/series/seriestest"

// A program that is built with this tag takes every MySQL for an 8.0: for tests, as there
// are no servers of that series to be had everywhere.
func init() { disguise = seriestest.Disguise }
