package model

import (
	"fmt"

	"resilver/watchdog/state"
)

// affectedNode stands in for the name of the node if none is available, as in the manual.
const AffectedNode = "the affected node"

// WaitHint says when a refusal ends by itself.
func WaitHint(at state.Stamp) string {
	if at.IsZero() {
		return "wait: this clears automatically"
	}
	return fmt.Sprintf("wait: this clears automatically at %s", at)
}

// BreakerHint tells the operator how to close the circuit breaker.
const BreakerHint = "find the cause in `resilver history`, then run `resilver ack`"

// OverrideHint returns the end of a hint, which says how to skip a guard on a node.
func OverrideHint(id, node string) string {
	return fmt.Sprintf("; to skip this check, run `resilver rebuild --override %s` on %s", id, node)
}
