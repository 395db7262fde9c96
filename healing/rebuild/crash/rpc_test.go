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

// rpcRequest is what a sidecar asks, by the name of a method.
type rpcRequest struct {
	Now  time.Time
	Name string
	Args []json.RawMessage
}

type rpcResponse struct {
	Out  json.RawMessage
	Err  string
	Kind int    // of the error, see kinds
	Do   string // what the sidecar is to do besides
}

// sentinelErrors are errors that a sidecar branches on.
var sentinelErrors = []error{nil, mysql.ErrDown, mysql.ErrStatementTimeout, mysql.ErrNotReplica, model.ErrLeaseLost, model.ErrNoQuorum, mysql.ErrApplierRunning, mysql.ErrPosition}

// sidecarTimeLimit is what a sidecar may take, by its own clock.
const sidecarTimeLimit = time.Hour

// runSidecar has a sidecar resume what was left, and then carry out an order. It
// returns false where the sidecar was killed.
func (h *harness) runSidecar(order string) bool {
	cmd := exec.Command(os.Args[0], "-test.run=^TestSidecar$") //nolint:noctx // it ends by itself, or is killed
	cmd.Env = append(os.Environ(), "CRASH_ORDER="+order, "CRASH_STATE="+h.stateDir, "CRASH_SINCE="+h.now.Format(time.RFC3339Nano), "CRASH_RESUMED="+h.onResume, "GOMAXPROCS=1")
	h.onResume, h.sidecarKilled = "", false
	cmd.Stderr = &h.output
	in, err := cmd.StdinPipe()
	h.must(err)
	out, err := cmd.StdoutPipe()
	h.must(err, cmd.Start())
	h.sidecar = cmd
	enc, dec := json.NewEncoder(in), json.NewDecoder(out)
	for since := h.now; ; {
		var q rpcRequest
		if err := dec.Decode(&q); err != nil {
			break
		}
		if q.Now.Sub(since) > sidecarTimeLimit {
			h.violationf("the sidecar is not done after %s", sidecarTimeLimit)
			h.must(cmd.Process.Kill())
			_ = cmd.Wait()
			return true
		}
		a := h.handleRequest(q)
		if h.sidecarKilled {
			break
		}
		h.must(enc.Encode(a))
	}
	err = cmd.Wait()
	if h.server != nil {
		h.server.readLocked = false // its session went with the sidecar
	}
	var died *exec.ExitError
	if err == nil {
		return true
	}
	if !errors.As(err, &died) || !died.Sys().(syscall.WaitStatus).Signaled() {
		h.t.Fatalf("the sidecar ended by itself: %v\n%s", err, h.output.String())
	}
	return false
}

// handleRequest lets a moment pass and has the question carried out, unless its asker
// dies before that.
func (h *harness) handleRequest(q rpcRequest) (a rpcResponse) {
	h.now = q.Now
	h.must(h.Tick())
	h.checkCallInvariants()
	if q.Name == "At" {
		a = h.dispatch(q)
	} else if h.passInjectionPoint("before " + q.Name); !h.sidecarKilled {
		a = h.dispatch(q)
		h.passInjectionPoint("after " + q.Name)
	}
	a.Do, h.pendingCommand = h.pendingCommand, ""
	return a
}

// dispatch has the method called, of the server where that has it.
func (h *harness) dispatch(q rpcRequest) (a rpcResponse) {
	m := reflect.ValueOf(h.server).MethodByName(q.Name)
	switch {
	case m.IsValid() && h.server == nil:
		return rpcResponse{Err: "connection refused", Kind: 1}
	case !m.IsValid():
		m = reflect.ValueOf(h).MethodByName(q.Name)
	}
	args := make([]reflect.Value, len(q.Args))
	for i, text := range q.Args {
		arg := reflect.New(m.Type().In(i))
		h.must(json.Unmarshal(text, arg.Interface()))
		args[i] = arg.Elem()
	}
	for _, out := range m.Call(args) {
		if err, is := out.Interface().(error); is {
			a.Err = err.Error()
			for i, kind := range sentinelErrors[1:] {
				if errors.Is(err, kind) {
					a.Kind = i + 1
				}
			}
		} else if out.Type() != reflect.TypeFor[error]() {
			text, err := json.Marshal(out.Interface())
			h.must(err)
			a.Out = text
		}
	}
	return a
}
