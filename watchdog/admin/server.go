package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/connlimit"
	"resilver/watchdog/sys/unixhttp"
)

// Limits of the server.
const (
	maxBody          = 64 << 10
	maxAuditedBody   = 1 << 10 // of a request's body in the log
	maxRequests      = 32      // at once
	maxConns         = 128
	maxPendingBytes  = 256 << 10        // of the requests that have no answer yet
	readTimeout      = 10 * time.Second // of a request, header and body
	writeTimeout     = 10 * time.Second // of an answer
	shortTimeout     = 15 * time.Second // for looking and for raft commands
	consensusTimeout = 25 * time.Second // the leader may have to change first
	longTimeout      = 3 * time.Minute  // servers are asked, differences confirmed (policy.errant_confirm), a lease acquired
)

// Options of a Server. All but Readers and Writers are required.
type Options struct {
	Socket  string   // path
	Readers []string // users, and groups with a leading %, that may look
	Writers []string // those that may act; root and the server's own uid always may
	Daemon  Daemon
	Logger  *slog.Logger
}

// Server answers at the admin socket.
type Server struct {
	opts         Options
	access       access
	listener     net.Listener
	socketInfo   os.FileInfo // the socket as bound, so that no other's is removed
	requestSlots chan struct{}
	denialLogger *slog.Logger
	http         *http.Server
}

// Listen binds the socket; Serve answers at it.
func Listen(o Options) (*Server, error) {
	switch {
	case o.Socket == "":
		return nil, errors.New("admin: no socket")
	case o.Daemon == nil:
		return nil, errors.New("admin: no daemon")
	case o.Logger == nil:
		return nil, errors.New("admin: no logger")
	}
	s := &Server{opts: o, access: access{ownUID: uint32(os.Geteuid()), readers: o.Readers, writers: o.Writers},
		requestSlots: make(chan struct{}, maxRequests), denialLogger: connlimit.Logger(o.Logger)}
	l, err := listen(o.Socket, s.access.socketMode())
	if err != nil {
		return nil, err
	}
	if s.socketInfo, err = os.Lstat(o.Socket); err != nil {
		return nil, errors.Join(fmt.Errorf("check the admin socket: %w", err), l.Close())
	}
	s.http = &http.Server{
		Handler: s.routes(), ConnContext: unixhttp.WithPeer,
		ReadHeaderTimeout: readTimeout, ReadTimeout: readTimeout, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
	}
	// Users who are neither readers nor writers may be able to connect.
	s.listener = connlimit.New(connlimit.Options{Port: "admin", Conns: maxConns, Bytes: maxPendingBytes, Logger: o.Logger}).Guard(s.http, l)
	return s, nil
}

// Serve answers until ctx ends, then lets the requests under way finish for a
// few seconds, and removes the socket. It returns nil at the end of ctx.
func (s *Server) Serve(ctx context.Context) error {
	return unixhttp.ServeUntil(ctx, s.http, func() error { return s.http.Serve(s.listener) }, func() {
		if isSameFile(s.opts.Socket, s.socketInfo) {
			_ = os.Remove(s.opts.Socket)
		}
	})
}

// handler answers a request with a value for JSON, or an error.
type handler func(r *http.Request, by string) (any, error)

func (s *Server) routes() http.Handler {
	d := s.opts.Daemon
	mux := http.NewServeMux()
	look := func(path string, h handler) { mux.Handle("GET "+path, s.wrap(path, shortTimeout, false, h)) }
	weigh := func(path string, h handler) { mux.Handle("GET "+path, s.wrap(path, longTimeout, false, h)) }
	act := func(path string, limit time.Duration, h handler) {
		mux.Handle("POST "+path, s.wrap(path, limit, true, h))
	}

	look("/v1/status", func(r *http.Request, _ string) (any, error) { return d.Status(r.Context()) })
	weigh("/v1/plan", func(r *http.Request, _ string) (any, error) {
		q := r.URL.Query()
		wish := PlanRequest{Rollback: q.Has("rollback"), WipeFirst: q.Has("wipe_first"), Provision: q.Has("provision"), Rejoin: q.Has("rejoin")}
		if wish.Rollback && wish.WipeFirst || wish.Provision && (wish.Rollback || wish.WipeFirst) {
			return nil, Usage("--rollback, --wipe-first and --provision cannot be combined")
		}
		return d.Plan(r.Context(), wish)
	})
	look("/v1/history", func(r *http.Request, _ string) (any, error) {
		records, err := d.History(r.Context())
		return HistoryOf(records), err
	})
	look("/v1/events", s.handleEvents)
	look("/v1/lease", func(r *http.Request, _ string) (any, error) {
		state, err := d.Lease(r.Context())
		return newLease(state), err
	})
	look("/v1/primary", func(r *http.Request, _ string) (any, error) { return d.Primary(r.Context()) })
	weigh("/v1/doctor", func(r *http.Request, _ string) (any, error) { return d.Doctor(r.Context()) })
	act("/v1/rebuild", longTimeout, s.rebuildHandler(state.TriggerManual))
	act("/v1/rejoin", longTimeout, s.rebuildHandler(triggerRejoin))
	act("/v1/drill", longTimeout, s.rebuildHandler(state.TriggerDrill))
	act("/v1/backup", longTimeout, s.rebuildHandler(state.TriggerBackup))
	act("/v1/rollback", longTimeout, s.rebuildHandler(state.TriggerRollback))
	act("/v1/cancel", shortTimeout, func(r *http.Request, by string) (any, error) { return d.Cancel(r.Context(), by) })
	act("/v1/pause", shortTimeout, withBodyNoResponse(s.pause))
	act("/v1/resume", shortTimeout, withBodyNoResponse(func(ctx context.Context, req ResumeRequest, by string) error { return d.Resume(ctx, req.Node, by) }))
	act("/v1/ack", shortTimeout, func(r *http.Request, by string) (any, error) { return d.Ack(r.Context(), by) })
	act("/v1/ack/data-loss", consensusTimeout, func(r *http.Request, by string) (any, error) { return d.AckDataLoss(r.Context(), by) })
	act("/v1/accept", consensusTimeout, withBody(d.Accept))
	weigh("/v1/switch", func(r *http.Request, by string) (any, error) {
		q := r.URL.Query()
		return d.Switchover(r.Context(), model.SwitchoverRequest{
			To:            q.Get("to"),
			Override:      q["override"],
			Force:         q.Get("force") == "true",
			AllowDataLoss: q.Get("lose") == "true",
			DryRun:        true,
		}, by)
	})
	act("/v1/switch", longTimeout, withBody(d.Switchover))
	act("/v1/before-stop", longTimeout, func(r *http.Request, _ string) (any, error) { return d.PrepareShutdown(r.Context()) })
	weigh("/v1/restart/plan", s.handleRestartPlan)
	look("/v1/restart", s.handleRestartStatus)
	act("/v1/restart", longTimeout, withBody(d.BeginRestart))
	act("/v1/open", consensusTimeout, withBodyNoResponse(d.SetWritable))
	look("/v1/nodes", func(r *http.Request, _ string) (any, error) { return d.Nodes(r.Context()) })
	act("/v1/node/remove", consensusTimeout, withBodyNoResponse(d.RemoveNode))
	act("/v1/node/key", consensusTimeout, withBody(d.GossipKey))
	look("/v1/secret", func(r *http.Request, _ string) (any, error) { return d.Secrets(r.Context()) })
	act("/v1/secret/end", consensusTimeout, withBody(d.RevokeOldSecrets))
	look("/v1/config", func(r *http.Request, _ string) (any, error) { return d.Config(r.Context()) })
	act("/v1/config", consensusTimeout, withBody(d.Configure))
	act("/v1/webhook/test", consensusTimeout, func(r *http.Request, by string) (any, error) { return d.TestWebhook(r.Context(), by) })
	look("/v1/scan", func(r *http.Request, _ string) (any, error) { return d.Scan(r.Context()) })
	act("/v1/scan", longTimeout, withBody(d.BeginScan))
	mux.Handle("/", s.wrap("", shortTimeout, false, func(r *http.Request, _ string) (any, error) {
		return nil, Usage("unknown request %s %s; is the client newer than the sidecar?", r.Method, r.URL.Path)
	}))
	return mux
}

// handleEvents answers with all that is known where no time is given.
func (s *Server) handleEvents(r *http.Request, _ string) (any, error) {
	var since time.Time
	if text := r.URL.Query().Get("since"); text != "" {
		var err error
		if since, err = time.Parse(time.RFC3339, text); err != nil {
			return nil, Usage("since %q is not a time such as 2026-12-20T02:00:00Z", text)
		}
	}
	happened, err := s.opts.Daemon.Events(r.Context(), since)
	return append([]model.Event{}, happened...), err
}

// emptyResponse is the answer of a change that has nothing to tell.
type emptyResponse struct{}

// withBodyNoResponse is the handler of such a change, given the request's body.
func withBodyNoResponse[T any](do func(ctx context.Context, req T, by string) error) handler {
	return withBody(func(ctx context.Context, req T, by string) (emptyResponse, error) {
		return emptyResponse{}, do(ctx, req, by)
	})
}

// withBody is the handler of a change with an answer, given the request's body.
func withBody[T, A any](do func(ctx context.Context, req T, by string) (A, error)) handler {
	return func(r *http.Request, by string) (any, error) {
		var req T
		if err := decodeBody(r, &req); err != nil {
			return nil, err
		}
		return do(r.Context(), req, by)
	}
}

// triggerRejoin stands for the trigger of an operator's rebuild that copies only where nothing less
// helps.
const triggerRejoin = "rejoin"

func (s *Server) rebuildHandler(trigger string) handler {
	return func(r *http.Request, by string) (any, error) {
		var req RebuildRequest
		if err := decodeBody(r, &req); err != nil {
			return nil, err
		}
		if backup := trigger == state.TriggerBackup; backup != (req.To != "") {
			return nil, Usage("a target directory is required for a backup, and allowed only for a backup")
		}
		if trigger == state.TriggerRollback && req.From+req.Method != "" {
			return nil, Usage("a rollback takes no donor or method, because it clones nothing")
		}
		if (req.WipeFirst || req.Provision) && trigger != state.TriggerManual {
			return nil, Usage("only a rebuild can wipe first or provision")
		}
		if req.Provision && req.WipeFirst {
			return nil, Usage("--provision and --wipe-first cannot be combined")
		}
		if req.By, req.Trigger = by, trigger; trigger == triggerRejoin {
			req.Trigger, req.Rejoin = state.TriggerManual, true
		}
		answer, err := s.opts.Daemon.Rebuild(r.Context(), req)
		if errors.Is(err, model.ErrNoQuorum) { // for a rebuild this is the guard's no
			return nil, Refuse(toError(model.ErrNoQuorum).Guards)
		}
		return answer, err
	}
}

// maxPause bounds a pause that ends by itself. A time.Duration holds less than
// what JSON can say, and would wrap around.
const maxPause = 366 * 24 * time.Hour

func (s *Server) pause(ctx context.Context, req PauseRequest, by string) error {
	if req.Reason == "" {
		return Usage("a pause needs a reason, which the other operators will see")
	}
	if req.ForSeconds > maxPause.Seconds() {
		return Usage("a pause lasts at most a year; without a time it lasts until `resilver resume`")
	}
	p := model.Pause{By: by, Reason: req.Reason, Node: req.Node}
	if req.ForSeconds > 0 {
		p.Until = state.StampOf(time.Now().Add(time.Duration(req.ForSeconds * float64(time.Second))))
	}
	return s.opts.Daemon.Pause(ctx, p)
}

// decodeBody reads the body, one JSON value without unknown fields.
func decodeBody(r *http.Request, into any) error {
	d := json.NewDecoder(r.Body)
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return Usage("read request: %v", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return Usage("read request: more than one value")
	}
	return nil
}

// wrap gives a handler its limits: who may call, for how long, how much. It
// writes the answer, recovers from a panic, and logs every change.
func (s *Server) wrap(route string, limit time.Duration, write bool, h handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), limit)
		defer cancel()
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if err != nil {
			writeResponse(w, nil, Usage("read request: %v", err))
			return
		}
		r = r.WithContext(ctx)
		r.Body = io.NopCloser(bytes.NewReader(body))
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Time{}) // or the end of ReadTimeout would end ctx
		_ = control.SetWriteDeadline(time.Now().Add(limit + writeTimeout))
		who := callerOf(ctx)
		value, err := s.authorizeAndCall(r, who, write, h)
		s.audit(route, who, write, body, err)
		writeResponse(w, value, err)
	})
}

func (s *Server) authorizeAndCall(r *http.Request, who caller, write bool, h handler) (value any, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.opts.Logger.Error("admin handler panicked", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			value, err = nil, &Error{Code: CodeFailed, Message: "internal error: see the sidecar's log"}
		}
	}()
	if write && !s.access.mayWrite(who) || !s.access.mayRead(who) {
		verb, list := "look", "admin.readers"
		if write {
			verb, list = "act", "admin.writers"
		}
		return nil, &Error{Code: CodeDenied, Message: fmt.Sprintf("%s may not %s on this sidecar: use root, or add the user to %s", who.name(), verb, list)}
	}
	select { // only now, or those who may do nothing could take all places
	case s.requestSlots <- struct{}{}:
		defer func() { <-s.requestSlots }()
		return h(r, who.name())
	default:
		return nil, &Error{Code: CodeBusy, Message: "too many requests at once: try again"}
	}
}

// audit logs every change, done or not, with who asked for what.
func (s *Server) audit(route string, who caller, write bool, body []byte, err error) {
	attrs := []any{"route", route, "uid", who.uid, "user", who.name()}
	if write {
		attrs = append(attrs, "request", string(body[:min(len(body), maxAuditedBody)]))
	}
	if err != nil {
		e := toError(err)
		attrs = append(attrs, "code", e.Code)
		if ids := e.guardIDs(); len(ids) > 0 {
			attrs = append(attrs, "guards", strings.Join(ids, ","))
		} else {
			attrs = append(attrs, "error", e.Message)
		}
	}
	switch {
	case err == nil && write:
		s.opts.Logger.Info("admin change", attrs...)
	case write && toError(err).Code == CodeDenied:
		s.denialLogger.Warn("admin change failed", attrs...)
	case write:
		s.opts.Logger.Warn("admin change failed", attrs...)
	case err != nil:
		s.opts.Logger.Debug("admin request failed", attrs...)
	}
}

func writeResponse(w http.ResponseWriter, value any, err error) {
	status := http.StatusOK
	if err != nil {
		e := toError(err)
		status, value = e.httpStatus(), e
	}
	unixhttp.WriteJSON(w, status, OperatorJSON(value))
}
