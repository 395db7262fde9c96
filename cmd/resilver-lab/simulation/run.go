//go:build simulation

package simulation

import (
	"math/rand/v2"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// Result is the outcome of one run.
type Result struct {
	Seed           uint64
	Failure        string // the first failed check; "" if there is none
	LeftToOperator string // the safety check that has ended the run early, if any
	Simulated      time.Duration
	Writes         int    // the acknowledged ones
	Turns          uint64 // how often a goroutine was scheduled
	Trace          string
}

// Run starts a cluster, calls scenario, and then checks the data.
func Run(t *testing.T, seed uint64, setup func(*rand.Rand) Setup, scenario func(*Cluster)) (result Result) {
	t.Helper()
	machine.Run(t, seed, func(m *machine.Machine) {
		r := rand.New(rand.NewPCG(seed, 2))
		c := newCluster(m, r, setup(r))
		if c.start(); !c.Ended() {
			scenario(c)
		}
		if !c.Ended() && !c.skipsDataCheck {
			c.checkData()
		}
		result = Result{seed, c.failure, c.leftToOperator, machine.Now().Sub(c.trace.began), len(c.clients.writes), m.Turns(), c.trace.String()}
	})
	return result
}
