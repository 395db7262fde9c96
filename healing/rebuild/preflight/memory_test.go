package preflight

import (
	"resilver/healing/node/mysqld"
)

// memory is all that is known of a server.
type memory struct {
	last mysqld.Last
	err  error
}

func (m memory) Last() (mysqld.Last, error) { return m.last, m.err }
