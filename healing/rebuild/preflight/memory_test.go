package preflight

import (
	"resilver/healing/node/mysqld"
)

// memory is all that is known of a server.
type memory struct {
	last mysqld.LastSeen
	err  error
}

func (m memory) LastSeen() (mysqld.LastSeen, error) { return m.last, m.err }
