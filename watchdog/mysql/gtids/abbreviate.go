package gtids

import (
	"strings"
)

// Abbreviate shortens a GTID set to about 1,000 bytes, so that it fits in a record of resilver's history. It cuts a
// longer set after a comma or colon, and appends an ellipsis.
func Abbreviate(set string) string {
	const maxLength = 1000
	if len(set) <= maxLength {
		return set
	}
	return set[:strings.LastIndexAny(set[:maxLength], ",:")+1] + "…"
}
