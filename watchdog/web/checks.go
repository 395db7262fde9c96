package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/unixhttp"
)

// checkResponse is the body of a health check's response.
type checkResponse struct {
	OK         bool       `json:"ok"`
	Node       string     `json:"node"`
	Role       state.Role `json:"role"`
	LagSeconds *float64   `json:"lag_seconds"`         // null if unknown, or on the primary
	Reason     string     `json:"reason" api:"always"` // why the check fails
	// Flaw is a known defect in the data of a replica that passes /candidate, the check for promotion, because no other
	// replica is better.
	Flaw string `json:"flaw,omitempty"`
	// Draining means that a switchover is about to set this primary read-only. The check still passes until then,
	// because most load balancers would otherwise cut off the running transactions.
	Draining bool `json:"draining,omitempty"`
}

// healthCheck returns why a node must not be used for the check's purpose, or "" if it may be.
type healthCheck func(ctx context.Context, serving *state.Serving, maxLag time.Duration) string

// registerHealthChecks adds the routes that load balancers poll. Some load balancers use OPTIONS instead of GET.
func (o Options) registerHealthChecks(mux *http.ServeMux) {
	checks := map[string]healthCheck{
		"/primary": func(_ context.Context, serving *state.Serving, _ time.Duration) string {
			return serving.WhyNotPrimary()
		},
		"/replica": func(_ context.Context, serving *state.Serving, maxLag time.Duration) string {
			return serving.WhyNoReads(maxLag)
		},
		// An orchestrator stops the next node once this check passes, and that node may need to switch over to this one.
		"/ready": func(_ context.Context, serving *state.Serving, maxLag time.Duration) string {
			if serving.OwnRole.Role == state.RolePrimary {
				return cmp.Or(serving.WhyNotPrimary(), o.Node.WhyNotJoined())
			}
			return cmp.Or(serving.WhyNoReads(maxLag), o.Node.WhyNotJoined())
		},
		// This check passes if the replica may be promoted. The lag of all replicas keeps growing once the primary is
		// dead, so callers should pass a generous limit.
		"/candidate": func(ctx context.Context, serving *state.Serving, maxLag time.Duration) string {
			if reason := serving.WhyNotReplica(maxLag); reason != "" {
				return reason
			}
			return o.Node.IneligibleReason(ctx, maxLag)
		},
	}

	for path, check := range checks {
		handler := o.healthCheckHandler(path, check)
		mux.HandleFunc("GET "+path, handler)
		mux.HandleFunc("OPTIONS "+path, handler)
	}
}

// healthCheckHandler returns the handler of the load balancer health check at path. It responds with status 200 if
// check passes, 503 if it fails, and 400 if the query parameter "lag" is invalid. For /primary, it also records whether
// the calling load balancer has drained its connections to this node.
func (o Options) healthCheckHandler(path string, check healthCheck) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if balancer, drained, identified := balancerOf(r); identified && path == "/primary" {
			o.Drain.Report(balancer, drained)
		}

		// A switchover sets the draining flag, which tells load balancers to move their clients off this node. It
		// clears the flag once another node is the primary. Read the flag before the role. In the other order, a
		// response could show the former primary as still the primary and no longer draining.
		draining := o.Drain.Announced()
		serving := o.Node.Serving()
		response := checkResponse{Node: serving.Node, Role: serving.OwnRole.Role, Draining: draining}
		if response.Role != state.RolePrimary {
			response.LagSeconds = serving.Lag().Seconds()
		}

		maxLag, err := parseLagLimit(r.URL.Query().Get("lag"), serving.MaxLag)
		if err != nil {
			response.Reason = "lag: " + err.Error()
			unixhttp.WriteJSON(w, http.StatusBadRequest, admin.OperatorJSON(response))
			return
		}

		response.Reason = check(r.Context(), &serving, maxLag)
		if response.Reason != "" {
			unixhttp.WriteJSON(w, http.StatusServiceUnavailable, admin.OperatorJSON(response))
			return
		}

		response.OK = true
		if path == "/candidate" {
			response.Flaw = serving.DataDefect()
		}
		unixhttp.WriteJSON(w, http.StatusOK, admin.OperatorJSON(response))
	}
}

// parseLagLimit parses a duration such as "10s" or "2m", or a number of seconds. It returns fallback for empty text.
func parseLagLimit(text string, fallback time.Duration) (time.Duration, error) {
	if text == "" {
		return fallback, nil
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
