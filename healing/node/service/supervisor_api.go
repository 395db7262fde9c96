package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/unixhttp"
)

// apiServer is the supervisor's HTTP server on its Unix socket. Only root and the supervisor's own user may use it.
type apiServer struct {
	socketPath string
	lock       *os.File
	listener   *net.UnixListener
	server     *http.Server
}

// errorResponse is the body of a response with a status other than 200.
type errorResponse struct {
	Code  string `json:"code"` // refused | other-process | invalid | denied | failed
	Error string `json:"error"`
}

// listen creates the API's socket, which only root and the supervisor's user can open. A lock file next to it excludes a
// second supervisor.
func (s *Supervisor) listen() (*apiServer, error) {
	lock, err := os.OpenFile(s.opts.Socket+".lock", os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the socket: %w", err)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = lock.Close()
		return nil, fmt.Errorf("lock %s: another supervisor is running: %w", lock.Name(), err)
	}

	listener, err := unixhttp.Listen(s.opts.Socket, 0o600)
	if err != nil {
		_ = lock.Close()
		return nil, err
	}

	server := &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: 5 * time.Second, // a ReadTimeout would cancel a long stop request
		IdleTimeout:       10 * time.Second,
		MaxHeaderBytes:    8 << 10,
		ConnContext:       unixhttp.WithPeer,
	}
	return &apiServer{socketPath: s.opts.Socket, lock: lock, listener: listener, server: server}, nil
}

// close gives pending responses a moment to be sent, and removes the socket. It keeps the lock file, because otherwise two
// supervisors could each lock a different file of that name.
func (a *apiServer) close() {
	unixhttp.Stop(a.server, 2*time.Second)
	_ = os.Remove(a.socketPath)
	_ = a.lock.Close()
}

// handler returns the API's routes, behind a check of the caller's uid.
func (s *Supervisor) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", s.route("status"))
	mux.HandleFunc("POST /v1/hold", s.route("hold"))
	mux.HandleFunc("POST /v1/start", s.route("start"))
	mux.HandleFunc("POST /v1/wake", s.route("wake"))
	mux.HandleFunc("POST /v1/stop", s.route("stop"))
	mux.HandleFunc("POST /v1/restart", s.route("restart"))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller, known := unixhttp.PeerOf(r.Context())
		authorized := known && (caller.Uid == 0 || caller.Uid == uint32(os.Geteuid()))
		if !authorized {
			s.opts.Logger.Warn("rejected a request from an unauthorized user", "uid", caller.Uid, "path", r.URL.Path)
			unixhttp.WriteJSON(w, http.StatusForbidden,
				errorResponse{Code: "denied", Error: "only root and the supervisor's own user may send requests"})
			return
		}

		if r.Method != http.MethodGet {
			s.opts.Logger.Info("request", "path", r.URL.Path, "uid", caller.Uid)
		}
		mux.ServeHTTP(w, r)
	})
}

// route returns the HTTP handler that passes a request for op to the supervisor's loop, and writes the reply.
func (s *Supervisor) route(op string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		req := request{op: op, reply: make(chan reply, 1)}
		if op == "stop" || op == "restart" {
			decoder := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10))
			decoder.DisallowUnknownFields()
			err := decoder.Decode(&req.target)
			if err != nil || req.target.Mode != Kill && req.target.Mode != Shutdown {
				unixhttp.WriteJSON(w, http.StatusBadRequest, errorResponse{Code: "invalid", Error: "invalid stop request"})
				return
			}
		}

		result := s.submit(r.Context(), req)
		switch {
		case result.err == nil:
			unixhttp.WriteJSON(w, http.StatusOK, result.status)
		case errors.Is(result.err, ErrRefused):
			unixhttp.WriteJSON(w, http.StatusConflict, errorResponse{Code: "refused", Error: result.err.Error()})
		case errors.Is(result.err, ErrOtherProcess):
			unixhttp.WriteJSON(w, http.StatusConflict, errorResponse{Code: "other-process", Error: result.err.Error()})
		default:
			unixhttp.WriteJSON(w, http.StatusInternalServerError, errorResponse{Code: "failed", Error: result.err.Error()})
		}
	}
}

// submit passes a request to the supervisor's loop, and waits for the reply. If ctx is cancelled after the loop has
// accepted the request, submit returns, but the loop still completes the request.
func (s *Supervisor) submit(ctx context.Context, req request) reply {
	select {
	case s.requests <- req:
	case <-s.closed:
		return reply{err: errSupervisorStopping}
	case <-ctx.Done():
		return reply{err: ctx.Err()}
	}

	select {
	case result := <-req.reply:
		return result
	case <-ctx.Done():
		return reply{err: ctx.Err()}
	}
}
