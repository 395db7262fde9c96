package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	"golang.org/x/sys/unix"

	"resilver/config/quote"
)

// Values of the properties that are branched on (org.freedesktop.systemd1(5)).
const (
	loadLoaded = "loaded"
	loadMasked = "masked"
	loadError  = "error"

	stateActive       = "active"
	stateReloading    = "reloading"
	stateActivating   = "activating"
	stateDeactivating = "deactivating"
	stateInactive     = "inactive"
	stateFailed       = "failed"

	subAutoRestart = "auto-restart"
	subStart       = "start"
	subStop        = "stop" // the ExecStop commands run, and the main process has not been signalled

	resultSuccess       = "success"
	resultExecCondition = "exec-condition"
	resultOutOfMemory   = "oom-kill"
	resultStartLimit    = "service-start-limit-hit"
)

// stableUptime is the life below which a death counts.
const stableUptime = time.Minute

// unit is what systemd says of one unit.
type unit struct {
	id          string // the name of which the others are aliases
	names       []string
	loadState   string
	fileState   string // UnitFileState
	activeState string
	subState    string
	result      string
	triggers    []string // what starts it: sockets
	dependents  []string // what systemd stops with it
	needsReload bool     // its files have changed since they were read
	hasJob      bool     // one is pending

	pid            int // 0: none
	lastPID        int
	restarts       int           // automatic ones, since it was started
	exitKind       int32         // how the last process ended, as waitid(2) says it
	exitStatus     int32         // with which exit code or signal
	lastStart      time.Duration // of the last process, by the monotonic clock
	wasActive      bool          // it has been active since the machine started
	requires       []string
	execConditions [][]string // ExecCondition

	execStarts  [][]string // ExecStart
	lastEnvFile string     // of its EnvironmentFiles
}

func queryUnit(ctx context.Context, c *dbus.Conn, name string) (unit, error) {
	p, err := c.GetAllPropertiesContext(ctx, name)
	if err != nil {
		return unit{}, fmt.Errorf("read %s: %w", name, err)
	}
	return parseUnit(p), nil
}

func parseUnit(p map[string]any) unit {
	return unit{
		id: property[string](p, "Id"), names: property[[]string](p, "Names"), loadState: property[string](p, "LoadState"), fileState: property[string](p, "UnitFileState"),
		activeState: property[string](p, "ActiveState"), subState: property[string](p, "SubState"), result: property[string](p, "Result"),
		triggers: property[[]string](p, "TriggeredBy"), dependents: stopDependents(p), needsReload: property[bool](p, "NeedDaemonReload"), hasJob: hasPendingJob(p),
		pid: int(property[uint32](p, "MainPID")), lastPID: int(property[uint32](p, "ExecMainPID")), restarts: int(property[uint32](p, "NRestarts")),
		exitKind: property[int32](p, "ExecMainCode"), exitStatus: property[int32](p, "ExecMainStatus"),
		lastStart: time.Duration(property[uint64](p, "ExecMainStartTimestampMonotonic")) * time.Microsecond,
		wasActive: property[uint64](p, "ActiveEnterTimestampMonotonic") != 0,
		requires:  property[[]string](p, "Requires"), execConditions: commandLines(p, "ExecCondition"),
		execStarts: commandLines(p, "ExecStart"), lastEnvFile: lastEnvironmentFile(p),
	}
}

func property[T any](p map[string]any, name string) T {
	v, _ := p[name].(T)
	return v
}

// hasPendingJob reads the pair of a job's number and path.
func hasPendingJob(p map[string]any) bool {
	pair, _ := p["Job"].([]any)
	if len(pair) == 0 {
		return false
	}
	id, _ := pair[0].(uint32)
	return id != 0
}

// commandLines reads the argument lists out of a list of commands.
func commandLines(p map[string]any, name string) [][]string {
	var out [][]string
	list, _ := p[name].([][]any)
	for _, command := range list {
		if len(command) > 1 {
			if argv, ok := command[1].([]string); ok {
				out = append(out, argv)
			}
		}
	}
	return out
}

func (u unit) String() string {
	text := u.activeState + "/" + u.subState
	if u.result != "" && u.result != resultSuccess {
		text += " (" + u.result + ")"
	}
	if u.loadState != loadLoaded {
		text = u.loadState + ", " + text
	}
	return text
}

// isRunning says that the server's process exists: as the main process, or, in
// a unit that waits for it to go into the background, not known as such yet.
func (u unit) isRunning() bool {
	return u.pid != 0 || u.activeState == stateActivating && u.subState == subStart
}

// isDown says that nothing of the unit runs, and nothing will by itself.
func (u unit) isDown() bool {
	return (u.activeState == stateInactive || u.activeState == stateFailed) && u.pid == 0
}

func (u unit) startRefusal() string {
	if u.activeState == stateInactive && u.result == resultExecCondition {
		return "an ExecCondition of " + u.id + " prevents it from starting: see `resilver start-guard`"
	}
	return ""
}

// status is the unit in the words of a Service, at a time of the monotonic
// clock.
func (u unit) status(now time.Duration) Status {
	st := Status{Managed: "systemd", Running: u.isRunning(), PID: u.pid, StartRefusal: u.startRefusal(),
		Crashes: u.restarts, GaveUp: u.activeState == stateFailed && !u.hasJob}
	if u.activeState == stateFailed || u.subState == subAutoRestart {
		st.Crashes++
	}
	st.OutOfMemory = u.pid == 0 && u.result == resultOutOfMemory
	if u.pid != 0 && now-u.lastStart >= stableUptime {
		st.Crashes = 0
	}
	if u.exitKind != 0 {
		st.LastExit = exitText(u.exitKind, u.exitStatus)
	}
	if u.activeState == stateFailed && u.result != resultSuccess {
		if st.LastExit != "" {
			st.LastExit += ", "
		}
		st.LastExit += u.result
	}
	return st
}

// exitText writes what waitid(2) says as Go does.
func exitText(code, status int32) string {
	const exited, killed, dumped = 1, 2, 3 // CLD_*
	switch code {
	case exited:
		return fmt.Sprintf("exit status %d", status)
	case killed:
		return "signal: " + syscall.Signal(status).String()
	case dumped:
		return "signal: " + syscall.Signal(status).String() + " (core dumped)"
	}
	return fmt.Sprintf("exited with code %d", code)
}

// startError is why there is no process although the start job has ended.
func (u unit) startError(job string) error {
	switch {
	case u.startRefusal() != "":
		return fmt.Errorf("%w: %s", ErrRefused, u.startRefusal())
	case job == "dependency":
		return fmt.Errorf("a dependency of %s failed to start: see `systemctl list-dependencies --failed %s`", u.id, quote.Shell(u.id))
	case u.exitKind != 0 && u.activeState == stateFailed:
		return fmt.Errorf("%s is %s: %s", u.id, u, exitText(u.exitKind, u.exitStatus))
	}
	return fmt.Errorf("the start job of %s finished with result %s, and the unit is %s", u.id, job, u)
}

// filterActiveUnits returns those of the units that are active or about to be.
func filterActiveUnits(ctx context.Context, c *dbus.Conn, names []string) ([]string, error) {
	var out []string
	for _, name := range names {
		u, err := queryUnit(ctx, c, name)
		if err != nil {
			return nil, err
		}
		if u.isActiveOrStarting() {
			out = append(out, u.id)
		}
	}
	return out, nil
}

// isActiveOrStarting says that it is active or about to be.
func (u unit) isActiveOrStarting() bool {
	return u.activeState == stateActive || u.activeState == stateActivating || u.activeState == stateReloading
}

func containsAny(list, any []string) bool {
	return slices.ContainsFunc(any, func(s string) bool { return slices.Contains(list, s) })
}

// monotonicNow is the clock of systemd's timestamps.
func monotonicNow() (time.Duration, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0, fmt.Errorf("read the clock: %w", err)
	}
	return time.Duration(ts.Nano()), nil
}

// Check says what the unit lacks to be driven safely: nil where nothing.
func (s *Systemd) Check(ctx context.Context) error {
	return withSystemd(ctx, requestTimeout, "inspect "+s.opts.Unit, func(ctx context.Context, c *dbus.Conn) error {
		u, err := queryUnit(ctx, c, s.opts.Unit)
		if err != nil {
			return err
		}
		return errors.Join(u.checkSetup(), checkSidecarSurvivesStop(ctx, c, u))
	})
}

// UnitProblem is one thing that Check has found, and what ends it.
type UnitProblem struct{ Message, Hint string }

func (l UnitProblem) Error() string { return l.Message + ": " + l.Hint }

// UnitProblems are those in an error of Check; another error is one without a cure.
func UnitProblems(err error) (out []UnitProblem) {
	var joined interface{ Unwrap() []error }
	switch lack, is := errors.AsType[UnitProblem](err); {
	case err == nil:
	case is && errors.As(err, &joined):
		for _, one := range joined.Unwrap() {
			out = append(out, UnitProblems(one)...)
		}
	case is:
		return []UnitProblem{lack}
	default:
		return []UnitProblem{{Message: err.Error()}}
	}
	return out
}

// FinishUnit completes a swap before the server's unit starts.
const FinishUnit = "resilver-finish.service"

func (u unit) checkSetup() error {
	if u.loadState != loadLoaded {
		return fmt.Errorf("the unit cannot be started: its load state is %s", u.loadState)
	}
	var errs []error
	i := slices.IndexFunc(u.execConditions, func(argv []string) bool { return slices.Contains(argv, guardCommand) })
	if i < 0 {
		errs = append(errs, UnitProblem{"the unit has no start guard", "install resilver's drop-in (ExecCondition) and run `systemctl daemon-reload`"})
	} else if word := strayGuardArgument(u.execConditions[i]); word != "" {
		errs = append(errs, UnitProblem{fmt.Sprintf("the unit's start guard gets an incomplete datadir path, because %q is parsed as a separate argument", word), "run `resilver install`, or quote the path in the drop-in (ExecCondition)"})
	}
	if !slices.Contains(u.requires, FinishUnit) {
		errs = append(errs, UnitProblem{"the unit does not require " + FinishUnit + ", which completes a swap after a reboot", "run `systemctl enable " + FinishUnit + "`"})
	}
	return errors.Join(errs...)
}

// guardCommand is the command of resilver that the unit asks.
const guardCommand = "start-guard"

// strayGuardArgument is a word that no flag of the start guard takes, each of which has a value: the
// rest of a path that was not quoted.
func strayGuardArgument(argv []string) string {
	for i := slices.Index(argv, guardCommand) + 1; i < len(argv); i++ {
		switch flag := argv[i]; {
		case !strings.HasPrefix(flag, "-"):
			return flag
		case !strings.Contains(flag, "="):
			i++
		}
	}
	return ""
}
