package model

import (
	"slices"
)

// PausedOn says that a pause covers the whole cluster, or this node.
func (l LeaseState) PausedOn(node string) bool {
	return slices.ContainsFunc(l.Pauses, func(p Pause) bool { return p.Node == "" || p.Node == node })
}
