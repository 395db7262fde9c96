package proxysql

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/sys/retry"
)

const (
	// fastInterval replaces the configured interval while clients wait for a writer.
	fastInterval = 20 * time.Millisecond
	// replicaInterval separates the polls of /replica.
	replicaInterval = 500 * time.Millisecond
	// staleLag is the lag that reads tolerate as a last resort, as in the HAProxy example.
	staleLag = time.Hour
	// maxAnswerBytes limits what is read from a port that may not be a sidecar's.
	maxAnswerBytes = 64 << 10
)

// answer is the part of a health check's JSON that matters here.
type answer struct {
	OK       bool   `json:"ok"`
	Node     string `json:"node"`
	Draining bool   `json:"draining"`
}

// sidecar polls the health checks of one node. Each check has its own goroutine, so a slow one delays no other.
type sidecar struct {
	server
	baseURL    string
	client     *http.Client
	balancerID string
	canDrain   *atomic.Bool // points to Controller.canDrain
	logger     *slog.Logger
	changed    signal // wakes the controller
	pollNow    signal

	mu            sync.Mutex
	health        health
	polledPrimary bool
	polledReplica bool
	drains        uint64 // how many have begun
	finishedDrain uint64 // the drain that ProxySQL has completed, or 0
}

// observe returns the node's latest health check results. The second result reports whether they are complete: /primary
// has been polled at least once, and so has /replica if withReplica is true.
func (s *sidecar) observe(withReplica bool) (_ observation, polled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return observation{s.server, s.health}, s.polledPrimary && (s.polledReplica || !withReplica)
}

// setFinishedDrain records that ProxySQL has drained the node for a switchover: the node is offline and no connection
// to it is in use. The following polls of /primary report that to the sidecar. Each drain has a number, so that the
// report cannot apply to a later drain. The number 0 withdraws the report. If the report is new, setFinishedDrain
// triggers a poll immediately and returns true.
func (s *sidecar) setFinishedDrain(drain uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	isNew := drain != 0 && drain != s.finishedDrain
	s.finishedDrain = drain
	if isNew {
		s.pollNow.send()
	}
	return isNew
}

// watchPrimary polls the sidecar's /primary health check and records each result, until ctx is cancelled. A signal on
// s.pollNow cuts the wait between two polls short.
func (s *sidecar) watchPrimary(ctx context.Context, interval func() time.Duration) {
	for {
		got, err := s.get(ctx, "/primary", s.primaryQuery())
		if ctx.Err() != nil {
			return
		}
		s.recordPrimary(got, err)
		s.pollNow.wait(ctx, interval())
	}
}

// primaryQuery returns the query parameters for a poll of the sidecar's /primary health check. "balancer" registers
// this process, so that a switchover waits for it to drain the primary's connections. "drained" reports that ProxySQL
// has finished doing so. primaryQuery returns nil while ProxySQL is not responding.
func (s *sidecar) primaryQuery() url.Values {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.canDrain.Load() {
		return nil // a switchover must not wait for a drain that cannot happen
	}
	query := url.Values{"balancer": {s.balancerID}}
	if s.health.draining() && s.health.drain == s.finishedDrain {
		query.Set("drained", "true")
	}
	return query
}

// recordPrimary stores the result of a poll of the sidecar's /primary health check, and wakes the controller if the
// result has changed. The answer may ask for the server to be drained of connections for a switchover. recordPrimary
// numbers these drains, so that the end of one is not reported for a later one. It also logs when the sidecar becomes
// unreachable or reachable again.
func (s *sidecar) recordPrimary(got answer, err error) {
	s.mu.Lock()
	before, first := s.health, !s.polledPrimary
	s.polledPrimary = true
	s.health.primary = verdictOf(got, err)
	if !got.Draining {
		s.health.drain = 0
	} else if !before.draining() {
		s.drains++
		s.health.drain = s.drains
	}
	after := s.health
	s.mu.Unlock()

	if first || after != before {
		s.changed.send()
	}
	switch {
	case err != nil && (first || before.primary != unknown):
		s.logger.Warn("sidecar unreachable", "node", s.node, "error", err)
	case err == nil && !first && before.primary == unknown:
		s.logger.Info("sidecar reachable again", "node", s.node)
	}
}

// watchReplica polls the sidecar's /replica health check and records each result, until ctx is cancelled.
func (s *sidecar) watchReplica(ctx context.Context, maxLag time.Duration) {
	for {
		s.recordReplica(s.checkReplica(ctx, maxLag))
		if retry.Wait(ctx, replicaInterval) != nil {
			return
		}
	}
}

// checkReplica asks the sidecar's /replica endpoint whether the node is a healthy replica that lags by at most maxLag.
// If it is not, checkReplica asks again with staleLag, the lag that reads tolerate as a last resort. A node that passes
// only that second check gets the verdict lagging.
func (s *sidecar) checkReplica(ctx context.Context, maxLag time.Duration) verdict {
	check := func(lag time.Duration) verdict {
		return verdictOf(s.get(ctx, "/replica", url.Values{"lag": {lag.String()}}))
	}

	result := check(maxLag)
	if result == fail && maxLag < staleLag && check(staleLag) == pass {
		return lagging
	}
	return result
}

// recordReplica stores the result of a poll of /replica, and wakes the controller if the result has changed.
func (s *sidecar) recordReplica(result verdict) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.polledReplica || result != s.health.replica {
		s.changed.send()
	}
	s.polledReplica = true
	s.health.replica = result
}

// verdictOf converts the response to a health check to pass or fail, or to unknown if the request has failed.
func verdictOf(got answer, err error) verdict {
	switch {
	case err != nil:
		return unknown
	case got.OK:
		return pass
	default:
		return fail
	}
}

// get requests the health check at path, and returns the answer. A response that is not a health check from this node's
// sidecar is an error. That way, a 503 from an HTTP proxy or from a wrong address does not take the server offline.
func (s *sidecar) get(ctx context.Context, path string, query url.Values) (answer, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.baseURL+path+"?"+query.Encode(), nil)
	if err != nil {
		return answer{}, err
	}
	response, err := s.client.Do(request)
	if err != nil {
		return answer{}, err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	if err != nil {
		return answer{}, fmt.Errorf("read the answer of %s: %w", s.baseURL, err)
	}

	var got answer
	err = json.Unmarshal(body, &got)
	wantStatus := http.StatusServiceUnavailable
	if got.OK {
		wantStatus = http.StatusOK
	}
	switch {
	case err != nil || got.Node == "" || response.StatusCode != wantStatus:
		return answer{}, fmt.Errorf("%s answered with status %d and no health check; check sidecars.port and sidecars.tls", s.baseURL, response.StatusCode)
	case got.Node != s.node:
		return answer{}, fmt.Errorf("%s is the sidecar of %q, not of %s; correct the name or the address in servers", s.baseURL, got.Node, s.node)
	}
	return got, nil
}
