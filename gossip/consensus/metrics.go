package consensus

import (
	"github.com/prometheus/client_golang/prometheus"
)

// registerMetrics registers this node's Raft metrics. Their values are computed when they are scraped.
func (n *Node) registerMetrics(reg prometheus.Registerer) error {
	registerGauge := func(name, help string, value func() float64) error {
		return reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	boolToFloat := func(b bool) float64 {
		if b {
			return 1
		}
		return 0
	}

	restarts := prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "resilver_raft_restarts_total",
		Help: "Number of times this process restarted Raft because of a disk error or a stuck leadership transfer.",
	}, func() float64 { return float64(n.restarts.Load()) })

	errs := []error{
		registerGauge("resilver_raft_leader", "1 if this node is the Raft leader.",
			func() float64 { return boolToFloat(n.State().IsLeader) }),
		registerGauge("resilver_raft_quorum", "1 if this node has quorum, that is, knows a Raft leader.",
			func() float64 { return boolToFloat(n.State().Quorum) }),
		registerGauge("resilver_raft_applied_index", "Index of the last Raft log entry applied on this node.",
			func() float64 { return float64(n.State().Applied) }),
		registerGauge("resilver_breaker_open", "1 if the circuit breaker is open, which blocks all rebuilds.",
			func() float64 { return boolToFloat(n.State().Breaker.Open) }),
		reg.Register(restarts),
	}
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}
