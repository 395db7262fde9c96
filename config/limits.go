package config

import (
	"fmt"

	"go.yaml.in/yaml/v4"
)

// The limits of a configuration file, far above what a valid one needs. They bound the time and memory that it
// takes to report problems, each of which repeats its key's full path.
const (
	maxFileBytes = 1 << 20 // bytes
	maxDepth     = 16      // nested sections and lists
	maxNodes     = 5000    // keys and values
	maxKeyLength = 256     // bytes
	maxInvisible = 100     // reported invisible characters; more do not make a file invalid
)

// checkLimits returns a problem if a YAML document is nested too deeply, has too many nodes, or has a key that is too
// long. It reports only the first such place.
func (o origin) checkLimits(root *yaml.Node) Problems {
	nodes := 0

	var check func(n *yaml.Node, depth int, isKey bool) Problems
	check = func(n *yaml.Node, depth int, isKey bool) Problems {
		nodes++
		switch {
		case depth > maxDepth:
			return o.limitProblem(n, "sections and lists are nested more than %d levels deep", maxDepth)
		case nodes > maxNodes:
			return o.limitProblem(n, "the file has more than %d keys and values", maxNodes)
		case isKey && len(n.Value) > maxKeyLength:
			return o.limitProblem(n, "a key is longer than %d bytes", maxKeyLength)
		}

		for i, child := range n.Content {
			if found := check(child, depth+1, n.Kind == yaml.MappingNode && i%2 == 0); found != nil {
				return found
			}
		}
		return nil
	}
	return check(root, 0, false)
}

func (o origin) limitProblem(n *yaml.Node, format string, limit int) Problems {
	return Problems{{
		File:    o.file,
		Line:    n.Line,
		Column:  n.Column,
		Message: fmt.Sprintf(format, limit),
		Hint:    "check that this is the right file",
	}}
}
