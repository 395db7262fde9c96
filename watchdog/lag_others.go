package watchdog

import "time"

// Lags are how far the replicas but one are behind, in seconds, where they replicate.
func (v View) Lags(except string, fresh time.Duration) map[string]float64 {
	out := map[string]float64{}
	for name, n := range v.Nodes {
		if name != except && n.Fresh(fresh) && n.LagSeconds != nil {
			out[name] = *n.LagSeconds
		}
	}
	return out
}
