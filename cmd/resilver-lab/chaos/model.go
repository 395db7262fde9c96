package chaos

import (
	"time"

	"resilver/healing/statedir"
)

// Model is what the last run of healing/crash says of itself: there the healer
// is real, and the servers are modelled.
type Model struct {
	Time     time.Time `json:"time"`
	Revision string    `json:"revision"`
	Seed     uint64    `json:"seed"`
	Cells    int       `json:"cells"`  // that ran, each disturbed at a failpoint
	All      int       `json:"all"`    // that there are
	Calls    int       `json:"calls"`  // disturbed right before or after a call, beside the cells
	Points   int       `json:"points"` // failpoints
	Orders   []string  `json:"orders"`
	Layouts  []string  `json:"layouts"`
	Blows    []string  `json:"blows"`
	Seconds  float64   `json:"seconds"`
	Failed   int       `json:"failed"`
}

// LoadModel reads it; no file: nil.
func LoadModel(file string) (*Model, error) {
	var m Model
	if there, err := statedir.Load(file, &m); err != nil || !there {
		return nil, err
	}
	return &m, nil
}
