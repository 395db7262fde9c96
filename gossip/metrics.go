package gossip

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	reports   *prometheus.CounterVec
	conflicts prometheus.Counter
	rejoins   *prometheus.CounterVec
}

// newMetrics creates and registers the gossip metrics.
func newMetrics(registerer prometheus.Registerer, g *Gossip) (metrics, error) {
	m := metrics{
		reports: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "resilver_gossip_reports_total",
			Help: "Health reports received, by kind.",
		}, []string{"kind"}),
		conflicts: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "resilver_gossip_self_conflicts_total",
			Help: "Number of times another node was seen using this node's name.",
		}),
		rejoins: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "resilver_gossip_joins_total",
			Help: "Attempts to join a configured node that was not a live member, by result.",
		}, []string{"result"}),
	}

	// Export every series from the start, with the value 0.
	for _, kind := range []string{"fresh", "known", "malformed"} {
		m.reports.WithLabelValues(kind)
	}
	for _, result := range []string{"joined", "failed"} {
		m.rejoins.WithLabelValues(result)
	}

	members := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "resilver_gossip_members",
		Help: "Number of live sidecars, including this one.",
	}, func() float64 { return float64(g.directory.aliveCount()) })

	var errs []error
	for _, collector := range []prometheus.Collector{m.reports, m.conflicts, m.rejoins, members} {
		errs = append(errs, registerer.Register(collector))
	}
	return m, errors.Join(errs...)
}
