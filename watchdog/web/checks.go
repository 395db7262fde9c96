package web

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/unixhttp"
)

// checkResponse is the answer of a health check.
type checkResponse struct {
	OK         bool       `json:"ok"`
	Node       string     `json:"node"`
	Role       state.Role `json:"role"`
	LagSeconds *float64   `json:"lag_seconds"`          // null: unknown, or not a replica
	Reason     string     `json:"reason" tell:"always"` // why not
	Flaw       string     `json:"flaw,omitempty"`       // of a candidate: what its data lack, though no other replica is better
	// Draining means that a switchover is about to set this primary read-only. The check still passes until then,
	// because most load balancers would otherwise cut off the running transactions.
	Draining bool `json:"draining,omitempty"`
}

// registerHealthChecks are the routes that load balancers ask: 200 where the node may be used as
// what the route says, 503 where not. Some ask by OPTIONS, which needs no body.
func (o Options) registerHealthChecks(mux *http.ServeMux) {
	for path, not := range map[string]func(ctx context.Context, s *state.Serving, lag time.Duration) string{
		"/primary": func(_ context.Context, s *state.Serving, _ time.Duration) string { return s.WhyNotPrimary() },
		"/replica": func(_ context.Context, s *state.Serving, lag time.Duration) string { return s.WhyNoReads(lag) },
		"/ready": func(_ context.Context, s *state.Serving, lag time.Duration) string {
			if s.OwnRole.Role == state.RolePrimary {
				return s.WhyNotPrimary()
			}
			return s.WhyNoReads(lag)
		},
		// Once the primary is dead all replicas fall behind by the clock, so the caller names a wide limit.
		"/candidate": func(ctx context.Context, s *state.Serving, lag time.Duration) string {
			if no := s.WhyNotReplica(lag); no != "" {
				return no
			}
			return o.Node.IneligibleReason(ctx, lag)
		},
	} {
		answer := func(w http.ResponseWriter, r *http.Request) {
			if balancer, done, takesPart := balancerOf(r); takesPart && path == "/primary" {
				o.Drain.Report(balancer, done)
			}
			// Read this first. The announcement is withdrawn after the role has moved, so the other order could
			// combine the state of a primary with the end of its drain.
			draining := o.Drain.Announced()
			s := o.Node.Serving()
			a := checkResponse{Node: s.Node, Role: s.OwnRole.Role, Draining: draining}
			if a.Role != state.RolePrimary {
				a.LagSeconds = s.Lag().Seconds()
			}
			limit, err := parseLagLimit(r.URL.Query().Get("lag"), s.MaxLag)
			if err != nil {
				a.Reason = "lag: " + err.Error()
				unixhttp.WriteJSON(w, http.StatusBadRequest, admin.OperatorJSON(a))
				return
			}
			a.Reason = not(r.Context(), &s, limit)
			if a.OK = a.Reason == ""; a.OK {
				if path == "/candidate" {
					a.Flaw = s.DataDefect()
				}
				unixhttp.WriteJSON(w, http.StatusOK, admin.OperatorJSON(a))
				return
			}
			unixhttp.WriteJSON(w, http.StatusServiceUnavailable, admin.OperatorJSON(a))
		}
		mux.HandleFunc("GET "+path, answer)
		mux.HandleFunc("OPTIONS "+path, answer)
	}
}

// parseLagLimit reads how far behind a replica may be: 10s, 2m, or a number of seconds.
func parseLagLimit(text string, otherwise time.Duration) (time.Duration, error) {
	if text == "" {
		return otherwise, nil
	}
	if _, err := strconv.ParseUint(text, 10, 32); err == nil {
		text += "s"
	}
	limit, err := time.ParseDuration(text)
	if err != nil || limit < 0 {
		return 0, fmt.Errorf("%q is not a duration such as 10s", text)
	}
	return limit, nil
}
