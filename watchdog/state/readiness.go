package state

import (
	"strings"
	"time"
)

// Readiness is the primary's forecast of a failover, made by the planner that would carry it out.
type Readiness struct {
	// Ready says that a replica would be promoted automatically, and would be able to commit.
	Ready bool `json:"ready"`
	// Candidates share the first place: the one that has received most would be promoted.
	Candidates []string `json:"candidates,omitempty" tell:"all"`
	// Lossless says that semi-sync would keep every acknowledged write.
	Lossless bool `json:"lossless"`
	// Reason is why it is not ready, or a reservation if it is.
	Reason string `json:"reason,omitempty" tell:"all"`
	Fix    string `json:"fix,omitempty" tell:"all"`
}

// Summary is the verdict without the fix.
func (r *Readiness) Summary() string {
	if !r.Ready {
		return "NOT READY: " + r.Reason
	}
	text := "ready, " + strings.Join(r.Candidates, " or ") + " would be promoted"
	if r.Lossless {
		text += " without data loss"
	} else {
		text += ", but the last writes could be lost"
	}
	if r.Reason != "" {
		text += ". Caution: " + r.Reason
	}
	return text
}

// Readiness is what the recorded primary last reported; nil if it reports none, or is not heard.
func (v View) Readiness(fresh time.Duration) *Readiness {
	if v.Primary == nil {
		return nil
	}
	if n := v.Nodes[v.Primary.Node]; n.Fresh(fresh) && n.Writable {
		return n.Readiness
	}
	return nil
}
