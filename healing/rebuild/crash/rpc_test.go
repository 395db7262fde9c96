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

// kinds are errors that a sidecar branches on.
var kinds = []error{nil, mysql.ErrDown, mysql.ErrStatementTimeout, mysql.ErrNotReplica, model.ErrLeaseLost, model.ErrNoQuorum, mysql.ErrApplierRunning, mysql.ErrPosition}

// patience is what a sidecar may take, by its own clock.
const patience = time.Hour

// run has a sidecar resume what was left, and then carry out an order. It
// returns false where the sidecar was killed.
func (w *harness) run(order string) bool {
	cmd := exec.Command(os.Args[0], "-test.run=^TestSidecar$") //nolint:noctx // it ends by itself, or is killed
	cmd.Env = append(os.Environ(), "CRASH_ORDER="+order, "CRASH_STATE="+w.state, "CRASH_SINCE="+w.now.Format(time.RFC3339Nano), "CRASH_RESUMED="+w.onResume, "GOMAXPROCS=1")
	w.onResume, w.killed = "", false
	cmd.Stderr = &w.said
	in, err := cmd.StdinPipe()
	w.check(err)
	out, err := cmd.StdoutPipe()
	w.check(err, cmd.Start())
	w.sidecar = cmd
	enc, dec := json.NewEncoder(in), json.NewDecoder(out)
	for since := w.now; ; {
		var q rpcRequest
		if err := dec.Decode(&q); err != nil {
			break
		}
		if q.Now.Sub(since) > patience {
			w.wrong("the sidecar is not done after %s", patience)
			w.check(cmd.Process.Kill())
			_ = cmd.Wait()
			return true
		}
		a := w.answer(q)
		if w.killed {
			break
		}
		w.check(enc.Encode(a))
	}
	err = cmd.Wait()
	if w.server != nil {
		w.server.locked = false // its session went with the sidecar
	}
	var died *exec.ExitError
	if err == nil {
		return true
	}
	if !errors.As(err, &died) || !died.Sys().(syscall.WaitStatus).Signaled() {
		w.t.Fatalf("the sidecar ended by itself: %v\n%s", err, w.said.String())
	}
	return false
}

// answer lets a moment pass and has the question carried out, unless its asker
// dies before that.
func (w *harness) answer(q rpcRequest) (a rpcResponse) {
	w.now = q.Now
	w.check(w.Tick())
	w.guarded()
	if q.Name == "At" {
		a = w.call(q)
	} else if w.reach("before " + q.Name); !w.killed {
		a = w.call(q)
		w.reach("after " + q.Name)
	}
	a.Do, w.do = w.do, ""
	return a
}

// call has the method called, of the server where that has it.
func (w *harness) call(q rpcRequest) (a rpcResponse) {
	m := reflect.ValueOf(w.server).MethodByName(q.Name)
	switch {
	case m.IsValid() && w.server == nil:
		return rpcResponse{Err: "connection refused", Kind: 1}
	case !m.IsValid():
		m = reflect.ValueOf(w).MethodByName(q.Name)
	}
	args := make([]reflect.Value, len(q.Args))
	for i, text := range q.Args {
		arg := reflect.New(m.Type().In(i))
		w.check(json.Unmarshal(text, arg.Interface()))
		args[i] = arg.Elem()
	}
	for _, out := range m.Call(args) {
		if err, is := out.Interface().(error); is {
			a.Err = err.Error()
			for i, kind := range kinds[1:] {
				if errors.Is(err, kind) {
					a.Kind = i + 1
				}
			}
		} else if out.Type() != reflect.TypeFor[error]() {
			text, err := json.Marshal(out.Interface())
			w.check(err)
			a.Out = text
		}
	}
	return a
}
