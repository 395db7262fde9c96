package admin

import (
	"maps"
	"slices"

	"resilver/watchdog/state"
)

// CloneObstacle is an entry of a node's datadir that prevents clones and backups of that node.
type CloneObstacle struct {
	Node string `json:"node"`
	Text string `json:"text"`
	Fix  string `json:"fix"`
}

// CloneObstaclesOf returns the obstacles that the nodes report, sorted by node.
func CloneObstaclesOf(view state.View) (all []CloneObstacle) {
	for _, name := range slices.Sorted(maps.Keys(view.Nodes)) {
		if obstacle := view.Nodes[name].CloneObstacle; obstacle.Problem != "" {
			all = append(all, CloneObstacle{
				Node: name,
				Text: name + " cannot be the donor of a rebuild or backup: " + obstacle.Problem,
				Fix:  "on " + name + ", " + obstacle.Fix,
			})
		}
	}
	return all
}
