package gtids

import (
	"strings"
)

// Abbreviate shortens a GTID set to the length that a history record may carry.
func Abbreviate(set string) string {
	const maxLength = 1000
	if len(set) <= maxLength {
		return set
	}
	return set[:strings.LastIndexAny(set[:maxLength], ",:")+1] + "…"
}
