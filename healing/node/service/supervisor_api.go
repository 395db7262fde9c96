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

// apiServer is the supervisor's HTTP server on its unix socket: GET /v1/status,
// POST /v1/hold, /v1/stop, /v1/start, /v1/restart and /v1/wake. Only root and the supervisor's own
// user may talk to it.
type apiServer struct {
	socketPath string
	lock       *os.File
	listener   *net.UnixListener
	server     *http.Server
}

// errorResponse is the body of an answer other than 200.
type errorResponse struct {
	Code  string `json:"code"` // refused | other-process | invalid | denied | failed
	Error string `json:"error"`
}

// listen binds the socket, for root and this user alone. A lock beside it keeps a
// second supervisor out.
func (s *Supervisor) listen() (*apiServer, error) {
	lock, err := os.OpenFile(s.opts.Socket+".lock", os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the socket: %w", err)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = lock.Close()
		return nil, fmt.Errorf("lock %s: another supervisor is running: %w", lock.Name(), err)
	}
	lis, err := unixhttp.Listen(s.opts.Socket, 0o600)
	if err != nil {
		_ = lock.Close()
		return nil, err
	}
	return &apiServer{socketPath: s.opts.Socket, lock: lock, listener: lis, server: &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: 5 * time.Second, // no ReadTimeout: it would end a long stop
		IdleTimeout:       10 * time.Second,
		MaxHeaderBytes:    8 << 10,
		ConnContext:       unixhttp.WithPeer,
	}}, nil
}

// close lets answers under way go out for a moment, and removes the socket.
// The lock file stays: a removed one could be locked twice.
func (a *apiServer) close() {
	unixhttp.Stop(a.server, 2*time.Second)
	_ = os.Remove(a.socketPath)
	_ = a.lock.Close()
}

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
		if !known || caller.Uid != 0 && caller.Uid != uint32(os.Geteuid()) {
			s.opts.Logger.Warn("rejected a request from an unauthorized user", "uid", caller.Uid, "path", r.URL.Path)
			unixhttp.WriteJSON(w, http.StatusForbidden, errorResponse{Code: "denied", Error: "only root and the supervisor's own user may send requests"})
			return
		}
		if r.Method != http.MethodGet {
			s.opts.Logger.Info("request", "path", r.URL.Path, "uid", caller.Uid)
		}
		mux.ServeHTTP(w, r)
	})
}

func (s *Supervisor) route(op string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		req := request{op: op, reply: make(chan reply, 1)}
		if op == "stop" || op == "restart" {
			in := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10))
			in.DisallowUnknownFields()
			if err := in.Decode(&req.target); err != nil || req.target.Mode != Kill && req.target.Mode != Shutdown {
				unixhttp.WriteJSON(w, http.StatusBadRequest, errorResponse{Code: "invalid", Error: "invalid stop request"})
				return
			}
		}
		out := s.submit(r.Context(), req)
		switch {
		case out.err == nil:
			unixhttp.WriteJSON(w, http.StatusOK, out.status)
		case errors.Is(out.err, ErrRefused):
			unixhttp.WriteJSON(w, http.StatusConflict, errorResponse{Code: "refused", Error: out.err.Error()})
		case errors.Is(out.err, ErrOtherProcess):
			unixhttp.WriteJSON(w, http.StatusConflict, errorResponse{Code: "other-process", Error: out.err.Error()})
		default:
			unixhttp.WriteJSON(w, http.StatusInternalServerError, errorResponse{Code: "failed", Error: out.err.Error()})
		}
	}
}

// submit hands a request to the loop. What was begun goes on when the caller
// leaves.
func (s *Supervisor) submit(ctx context.Context, r request) reply {
	select {
	case s.requests <- r:
	case <-s.closed:
		return reply{err: errSupervisorStopping}
	case <-ctx.Done():
		return reply{err: ctx.Err()}
	}
	select {
	case out := <-r.reply:
		return out
	case <-ctx.Done():
		return reply{err: ctx.Err()}
	}
}
