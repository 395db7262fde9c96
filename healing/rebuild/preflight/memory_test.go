package preflight

import (
	"resilver/healing/node/mysqld"
)

// fixedLastSeen returns a fixed last known state of a server.
type fixedLastSeen struct {
	last mysqld.LastSeen
	err  error
}

func (m fixedLastSeen) LastSeen() (mysqld.LastSeen, error) { return m.last, m.err }
