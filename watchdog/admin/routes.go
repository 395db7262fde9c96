package admin

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// The time limits of routes.
const (
	// shortTimeout is for reads and simple Raft commands.
	shortTimeout = 15 * time.Second
	// consensusTimeout leaves time for a change of the Raft leader.
	consensusTimeout = 25 * time.Second
	// longTimeout leaves time to query other servers, confirm differences (policy.errant_confirm) and acquire a lease.
	longTimeout = 3 * time.Minute
)

// routes returns the handler of all routes of the admin API. GET routes need read access, and POST routes need write
// access.
func (s *Server) routes() http.Handler {
	daemon := s.opts.Daemon
	mux := http.NewServeMux()
	get := func(path string, timeout time.Duration, h handler) {
		mux.Handle("GET "+path, s.wrap(path, timeout, false, h))
	}
	post := func(path string, timeout time.Duration, h handler) {
		mux.Handle("POST "+path, s.wrap(path, timeout, true, h))
	}

	get("/v1/status", shortTimeout, withoutInput(daemon.Status))
	get("/v1/plan", longTimeout, s.afterElection(s.handlePlan))
	get("/v1/history", shortTimeout, s.handleHistory)
	get("/v1/events", shortTimeout, s.handleEvents)
	get("/v1/lease", shortTimeout, s.handleLease)
	get("/v1/primary", shortTimeout, withoutInput(daemon.Primary))
	get("/v1/doctor", longTimeout, withoutInput(daemon.Doctor))

	post("/v1/rebuild", longTimeout, s.afterElection(s.rebuildHandler(state.TriggerManual)))
	post("/v1/rejoin", longTimeout, s.afterElection(s.rebuildHandler(triggerRejoin)))
	post("/v1/drill", longTimeout, s.afterElection(s.rebuildHandler(state.TriggerDrill)))
	post("/v1/backup", longTimeout, s.afterElection(s.rebuildHandler(state.TriggerBackup)))
	post("/v1/backup/test", longTimeout, s.afterElection(s.rebuildHandler(state.TriggerRestoreTest)))
	post("/v1/rollback", longTimeout, s.afterElection(s.rebuildHandler(state.TriggerRollback)))
	post("/v1/restore", longTimeout, s.afterElection(withBody(s.restore)))
	post("/v1/sealing-key", shortTimeout, s.unsealer.handleNewKey)
	post("/v1/cancel", shortTimeout, withCaller(daemon.Cancel))
	post("/v1/pause", shortTimeout, withBodyNoResponse(s.pause))
	post("/v1/resume", shortTimeout, withBodyNoResponse(s.resume))
	post("/v1/ack", shortTimeout, withCaller(daemon.Ack))
	post("/v1/ack/data-loss", consensusTimeout, withCaller(daemon.AckDataLoss))

	post("/v1/accept", consensusTimeout, withBody(daemon.Accept))
	get("/v1/switch", longTimeout, s.afterElection(s.handleSwitchoverDryRun))
	post("/v1/switch", longTimeout, s.afterElection(withBody(daemon.Switchover)))
	post("/v1/before-stop", longTimeout, withoutInput(daemon.PrepareShutdown))
	get("/v1/restart/plan", longTimeout, s.afterElection(s.handleRestartPlan))
	get("/v1/restart", shortTimeout, s.handleRestartStatus)
	post("/v1/restart", longTimeout, s.afterElection(withBody(daemon.BeginRestart)))
	post("/v1/open", consensusTimeout, withBodyNoResponse(daemon.SetWritable))

	get("/v1/nodes", shortTimeout, withoutInput(daemon.Nodes))
	post("/v1/node/remove", consensusTimeout, withBodyNoResponse(daemon.RemoveNode))
	post("/v1/node/key", consensusTimeout, withBody(daemon.GossipKey))
	get("/v1/secret", shortTimeout, withoutInput(daemon.Secrets))
	post("/v1/secret/end", consensusTimeout, withBody(daemon.RevokeOldSecrets))
	get("/v1/config", shortTimeout, withoutInput(daemon.Config))
	post("/v1/config", consensusTimeout, withBody(daemon.Configure))
	post("/v1/webhook/test", consensusTimeout, withCaller(daemon.TestWebhook))
	get("/v1/scan", shortTimeout, withoutInput(daemon.Scan))
	post("/v1/scan", longTimeout, withBody(daemon.BeginScan))

	mux.Handle("/", s.wrap("", shortTimeout, false, handleUnknownRoute))
	return mux
}

// afterElection delays h while a Raft leader is being elected. It is for routes whose safety checks need a quorum.
// Elections are routine: a node gives up the leadership when it becomes the primary or starts a rebuild.
func (s *Server) afterElection(h handler) handler {
	if s.opts.AwaitElection == nil {
		return h
	}
	return func(r *http.Request, by string) (any, error) {
		s.opts.AwaitElection(r.Context())
		if err := r.Context().Err(); err != nil {
			return nil, err // the operator has interrupted the command
		}
		return h(r, by)
	}
}

// withoutInput adapts fn, which needs nothing from the request, to a route handler.
func withoutInput[Response any](fn func(ctx context.Context) (Response, error)) handler {
	return func(r *http.Request, _ string) (any, error) { return fn(r.Context()) }
}

// withCaller adapts fn to a route handler. fn receives only the caller's user name, in its parameter by.
func withCaller[Response any](fn func(ctx context.Context, by string) (Response, error)) handler {
	return func(r *http.Request, by string) (any, error) { return fn(r.Context(), by) }
}

// withBody adapts fn to a route handler. fn receives the decoded JSON body of the request, and the caller's user name.
func withBody[Request, Response any](fn func(ctx context.Context, req Request, by string) (Response, error)) handler {
	return func(r *http.Request, by string) (any, error) {
		var req Request
		if err := decodeBody(r, &req); err != nil {
			return nil, err
		}
		return fn(r.Context(), req, by)
	}
}

// emptyResponse is encoded as {}.
type emptyResponse struct{}

// withBodyNoResponse is like withBody, for a function that returns only an error.
func withBodyNoResponse[Request any](fn func(ctx context.Context, req Request, by string) error) handler {
	return withBody(func(ctx context.Context, req Request, by string) (emptyResponse, error) {
		return emptyResponse{}, fn(ctx, req, by)
	})
}

// decodeBody decodes the request's body, which must be one JSON value without unknown fields.
func decodeBody(r *http.Request, into any) error {
	decoder := json.NewDecoder(r.Body)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(into); err != nil {
		return UsageErrorf("read request: %v", err)
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return UsageErrorf("read request: more than one value")
	}
	return nil
}

func handleUnknownRoute(r *http.Request, _ string) (any, error) {
	return nil, UsageErrorf("unknown request %s %s; is the client newer than the sidecar?", r.Method, r.URL.Path)
}

// handlePlan returns what the sidecar would do now to recover this node, or the plan for the operation that a query
// parameter selects.
func (s *Server) handlePlan(r *http.Request, _ string) (any, error) {
	query := r.URL.Query()
	req := PlanRequest{
		Rollback:  query.Has("rollback"),
		WipeFirst: query.Has("wipe_first"),
		Provision: query.Has("provision"),
		Rejoin:    query.Has("rejoin"),
	}
	if req.Rollback && req.WipeFirst || req.Provision && (req.Rollback || req.WipeFirst) {
		return nil, UsageErrorf("--rollback, --wipe-first and --provision cannot be combined")
	}
	return s.opts.Daemon.Plan(r.Context(), req)
}

func (s *Server) handleHistory(r *http.Request, _ string) (any, error) {
	records, err := s.opts.Daemon.RebuildHistory(r.Context())
	return HistoryForDisplay(records), err
}

// handleEvents returns the events after the time in the "since" parameter, or all events if it is missing.
func (s *Server) handleEvents(r *http.Request, _ string) (any, error) {
	var since time.Time
	if text := r.URL.Query().Get("since"); text != "" {
		var err error
		if since, err = time.Parse(time.RFC3339, text); err != nil {
			return nil, UsageErrorf("since %q is not a time such as 2026-12-20T02:00:00Z", text)
		}
	}

	events, err := s.opts.Daemon.Events(r.Context(), since)
	return append([]model.Event{}, events...), err
}

// handleLease returns the rebuild lease and related fields from this node's copy of the Raft state.
func (s *Server) handleLease(r *http.Request, _ string) (any, error) {
	consensus, err := s.opts.Daemon.Lease(r.Context())
	return leaseResponse(consensus), err
}

// handleSwitchoverDryRun runs the safety checks of the switchover that the query parameters describe, and changes
// nothing.
func (s *Server) handleSwitchoverDryRun(r *http.Request, by string) (any, error) {
	query := r.URL.Query()
	return s.opts.Daemon.Switchover(r.Context(), model.SwitchoverRequest{
		To:            query.Get("to"),
		Override:      query["override"],
		Force:         query.Get("force") == "true",
		AllowDataLoss: query.Get("lose") == "true",
		DryRun:        true,
	}, by)
}

// triggerRejoin is a pseudo trigger for rebuildHandler. It stands for a manual rebuild that clones only as a last
// resort.
const triggerRejoin = "rejoin"

// rebuildHandler returns a handler that validates a request and starts the operation that trigger names: a rebuild,
// rejoin, drill (test rebuild), backup or rollback.
func (s *Server) rebuildHandler(trigger string) handler {
	return func(r *http.Request, by string) (any, error) {
		var req RebuildRequest
		if err := decodeBody(r, &req); err != nil {
			return nil, err
		}
		if err := req.validate(trigger); err != nil {
			return nil, err
		}

		if err := s.unsealer.unseal(&req.LentIdentity); err != nil {
			return nil, err
		}

		req.By = by
		req.Trigger = trigger
		if trigger == triggerRejoin {
			req.Trigger = state.TriggerManual
			req.Rejoin = true
		}

		response, err := s.opts.Daemon.Rebuild(r.Context(), req)
		if errors.Is(err, model.ErrNoQuorum) {
			// Quorum is a precondition of a rebuild, so its absence is reported as a refusal.
			return nil, Refuse(toError(model.ErrNoQuorum).Guards)
		}
		return response, err
	}
}

// validate returns an error if the request's options exclude each other, or do not apply to the operation. trigger
// names that operation, such as a manual rebuild, a backup or a rollback.
func (r RebuildRequest) validate(trigger string) error {
	switch {
	case trigger != state.TriggerBackup && r.To != "":
		return UsageErrorf("only a backup takes a target directory")
	case trigger == state.TriggerRollback && (r.From != "" || r.Method != ""):
		return UsageErrorf("a rollback takes no donor or method, because it clones nothing")
	case trigger == state.TriggerRestoreTest && (r.From != "" || r.Method != ""):
		return UsageErrorf("a restore test takes no donor or method, because its data comes from backup.store")
	case trigger != state.TriggerRestoreTest && r.Sealed != nil:
		return UsageErrorf("only a restore or a restore test takes an age identity")
	case (r.WipeFirst || r.Provision) && trigger != state.TriggerManual:
		return UsageErrorf("only a rebuild can wipe first or provision")
	case r.Provision && r.WipeFirst:
		return UsageErrorf("--provision and --wipe-first cannot be combined")
	}
	return nil
}

func (s *Server) restore(ctx context.Context, req RestoreRequest, by string) (RestorePlan, error) {
	if err := s.unsealer.unseal(&req.LentIdentity); err != nil {
		return RestorePlan{}, err
	}
	return s.opts.Daemon.Restore(ctx, req, by)
}

// maxPause limits a timed pause. A JSON number can exceed the range of time.Duration, which would then overflow.
const maxPause = 366 * 24 * time.Hour

// pause validates the request, and suspends automatic recovery for one node or the whole cluster. by is the caller's
// user name.
func (s *Server) pause(ctx context.Context, req PauseRequest, by string) error {
	if req.Reason == "" {
		return UsageErrorf("a pause needs a reason, which the other operators will see")
	}
	if req.ForSeconds > maxPause.Seconds() {
		return UsageErrorf("a pause lasts at most a year; without a time it lasts until `resilver resume`")
	}

	pause := model.Pause{By: by, Reason: req.Reason, Node: req.Node}
	if req.ForSeconds > 0 {
		duration := time.Duration(req.ForSeconds * float64(time.Second))
		pause.Until = state.StampOf(time.Now().Add(duration))
	}
	return s.opts.Daemon.Pause(ctx, pause)
}

// resume lifts the pause of automatic recovery that req names. by is the caller's user name.
func (s *Server) resume(ctx context.Context, req ResumeRequest, by string) error {
	return s.opts.Daemon.Resume(ctx, req.Node, by)
}
