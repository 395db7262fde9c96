package crash

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"reflect"
	"syscall"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// rpcRequest is a call from the sidecar to a method of fakeMysqld or harness. It is sent as JSON on the sidecar's
// standard output.
type rpcRequest struct {
	Now  time.Time // the sidecar's clock
	Name string    // the method
	Args []json.RawMessage
}

// rpcResponse is the result of a call. It is sent as JSON to the sidecar's standard input.
type rpcResponse struct {
	Result   json.RawMessage
	Err      string
	Sentinel int    // the index in sentinelErrors of the error that Err wraps
	Command  string // a command that the sidecar must execute, or empty
}

// The commands that the harness can send with a response.
const (
	commandLoseLease = "lose"   // cancel the context of the lease
	commandCancel    = "cancel" // cancel the rebuild, as an operator would
	commandShutDown  = "end"    // shut down gracefully
)

// sentinelErrors keep their identity across the RPC, because the sidecar tests for them.
var sentinelErrors = []error{
	nil,
	mysql.ErrDown,
	mysql.ErrStatementTimeout,
	mysql.ErrNotReplica,
	model.ErrLeaseLost,
	model.ErrNoQuorum,
	mysql.ErrApplierRunning,
	mysql.ErrWrongPosition,
}

// sidecarTimeLimit is how long one sidecar may run, by its own clock.
const sidecarTimeLimit = time.Hour

// runSidecar starts a sidecar process and serves its calls until it exits. The sidecar resumes any interrupted
// rebuild, and then carries out order, unless that is empty. runSidecar returns false if a fault killed the sidecar.
func (h *harness) runSidecar(order string) bool {
	cmd := exec.Command(os.Args[0], "-test.run=^TestSidecar$") //nolint:noctx // it exits, or the harness kills it
	cmd.Env = append(os.Environ(),
		"CRASH_ORDER="+order,
		"CRASH_STATE="+h.stateDir,
		"CRASH_SINCE="+h.now.Format(time.RFC3339Nano),
		"CRASH_RESUMED="+h.onResume,
		"GOMAXPROCS=1",
	)
	cmd.Stderr = &h.output
	h.onResume = ""
	h.sidecarKilled = false

	stdin, err := cmd.StdinPipe()
	h.must(err)
	stdout, err := cmd.StdoutPipe()
	h.must(err, cmd.Start())
	h.sidecar = cmd

	if timedOut := h.serve(json.NewDecoder(stdout), json.NewEncoder(stdin)); timedOut {
		h.violationf("the sidecar is not done after %s", sidecarTimeLimit)
		h.must(cmd.Process.Kill())
		_ = cmd.Wait()
		return true
	}

	err = cmd.Wait()
	if h.server != nil {
		h.server.readLocked = false // the session that held the lock ended with the sidecar
	}
	if err == nil {
		return true
	}

	var exitErr *exec.ExitError
	if !errors.As(err, &exitErr) || !exitErr.Sys().(syscall.WaitStatus).Signaled() {
		h.t.Fatalf("the sidecar exited with an error: %v\n%s", err, h.output.String())
	}
	return false
}

// serve answers requests until the sidecar exits, is killed, or exceeds sidecarTimeLimit.
func (h *harness) serve(requests *json.Decoder, responses *json.Encoder) (timedOut bool) {
	started := h.now
	for {
		var req rpcRequest
		if err := requests.Decode(&req); err != nil {
			return false
		}
		if req.Now.Sub(started) > sidecarTimeLimit {
			return true
		}

		resp := h.handleRequest(req)
		if h.sidecarKilled {
			return false
		}
		h.must(responses.Encode(resp))
	}
}

// handleRequest advances the clock to that of the sidecar, checks the invariants, and executes the call. Every call
// but At has an injection point before and after it. The call is skipped if the first one kills the sidecar.
func (h *harness) handleRequest(req rpcRequest) rpcResponse {
	h.now = req.Now
	h.must(h.Tick())
	h.checkCallInvariants()

	var resp rpcResponse
	if req.Name == "At" {
		resp = h.dispatch(req)
	} else {
		h.passInjectionPoint("before " + req.Name)
		if !h.sidecarKilled {
			resp = h.dispatch(req)
			h.passInjectionPoint("after " + req.Name)
		}
	}

	resp.Command = h.pendingCommand
	h.pendingCommand = ""
	return resp
}

// dispatch calls the requested method of fakeMysqld, or that of harness if fakeMysqld has none. A method of
// fakeMysqld fails with mysql.ErrDown while mysqld is not running.
func (h *harness) dispatch(req rpcRequest) rpcResponse {
	method := reflect.ValueOf(h.server).MethodByName(req.Name)
	switch {
	case method.IsValid() && h.server == nil:
		return rpcResponse{Err: "connection refused", Sentinel: 1}
	case !method.IsValid():
		method = reflect.ValueOf(h).MethodByName(req.Name)
	}

	args := make([]reflect.Value, len(req.Args))
	for i, text := range req.Args {
		arg := reflect.New(method.Type().In(i))
		h.must(json.Unmarshal(text, arg.Interface()))
		args[i] = arg.Elem()
	}

	var resp rpcResponse
	for _, result := range method.Call(args) {
		if err, isError := result.Interface().(error); isError {
			resp.Err = err.Error()
			for i, sentinel := range sentinelErrors[1:] {
				if errors.Is(err, sentinel) {
					resp.Sentinel = i + 1
				}
			}
		} else if result.Type() != reflect.TypeFor[error]() {
			text, err := json.Marshal(result.Interface())
			h.must(err)
			resp.Result = text
		}
	}
	return resp
}
