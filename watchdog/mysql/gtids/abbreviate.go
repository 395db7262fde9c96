package gtids

import (
	"strings"
)

// Abbreviate is as much of a set as a record of history may carry.
func Abbreviate(set string) string {
	const most = 1000
	if len(set) <= most {
		return set
	}
	return set[:strings.LastIndexAny(set[:most], ",:")+1] + "…"
}
