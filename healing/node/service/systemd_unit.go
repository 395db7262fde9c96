package service

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	"golang.org/x/sys/unix"

	"resilver/config/quote"
)

// The values of unit properties that this package tests for; see org.freedesktop.systemd1(5).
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

// stableUptime is how long mysqld must run before its earlier crashes no longer count.
const stableUptime = time.Minute

// unit is a snapshot of the properties of a systemd unit.
type unit struct {
	id          string   // the primary name
	names       []string // the primary name and all aliases
	loadState   string
	fileState   string // UnitFileState
	activeState string
	subState    string
	result      string
	triggers    []string // the socket units that start it
	dependents  []string // the units that systemd stops together with it
	needsReload bool     // its files have changed since systemd read them
	hasJob      bool     // a job is pending

	pid        int           // the main process, or 0 if there is none
	lastPID    int           // the current or last main process
	restarts   int           // the number of automatic restarts since it was started
	exitKind   int32         // how the last process exited: a CLD_* code of waitid(2), or 0
	exitStatus int32         // that process's exit status or signal
	lastStart  time.Duration // when the last process started, on the monotonic clock
	wasActive  bool          // it has been active since the host booted

	requires       []string
	execConditions [][]string
	execStarts     [][]string
	lastEnvFile    string // the last EnvironmentFile
}

// queryUnit reads the current state of a unit from systemd.
func queryUnit(ctx context.Context, conn *dbus.Conn, name string) (unit, error) {
	properties, err := conn.GetAllPropertiesContext(ctx, name)
	if err != nil {
		return unit{}, fmt.Errorf("read %s: %w", name, err)
	}
	return parseUnit(properties), nil
}

// parseUnit returns the state of a systemd unit, given its D-Bus properties.
func parseUnit(properties map[string]any) unit {
	return unit{
		id:             property[string](properties, "Id"),
		names:          property[[]string](properties, "Names"),
		loadState:      property[string](properties, "LoadState"),
		fileState:      property[string](properties, "UnitFileState"),
		activeState:    property[string](properties, "ActiveState"),
		subState:       property[string](properties, "SubState"),
		result:         property[string](properties, "Result"),
		triggers:       property[[]string](properties, "TriggeredBy"),
		dependents:     unitsStoppedTogether(properties),
		needsReload:    property[bool](properties, "NeedDaemonReload"),
		hasJob:         hasPendingJob(properties),
		pid:            int(property[uint32](properties, "MainPID")),
		lastPID:        int(property[uint32](properties, "ExecMainPID")),
		restarts:       int(property[uint32](properties, "NRestarts")),
		exitKind:       property[int32](properties, "ExecMainCode"),
		exitStatus:     property[int32](properties, "ExecMainStatus"),
		lastStart:      time.Duration(property[uint64](properties, "ExecMainStartTimestampMonotonic")) * time.Microsecond,
		wasActive:      property[uint64](properties, "ActiveEnterTimestampMonotonic") != 0,
		requires:       property[[]string](properties, "Requires"),
		execConditions: commandLines(properties, "ExecCondition"),
		execStarts:     commandLines(properties, "ExecStart"),
		lastEnvFile:    lastEnvironmentFile(properties),
	}
}

// property returns a D-Bus property, or the zero value if it is missing or has another type.
func property[T any](properties map[string]any, name string) T {
	value, _ := properties[name].(T)
	return value
}

// hasPendingJob reports whether systemd has a job, such as a start or a stop, queued or running for a unit. The
// property Job is a pair of the job's id and object path.
func hasPendingJob(properties map[string]any) bool {
	job, _ := properties["Job"].([]any)
	if len(job) == 0 {
		return false
	}
	id, _ := job[0].(uint32)
	return id != 0
}

// commandLines returns the argument lists in a unit property such as ExecStart. They are the second field of each entry.
func commandLines(properties map[string]any, name string) [][]string {
	var lines [][]string
	commands, _ := properties[name].([][]any)
	for _, command := range commands {
		if len(command) > 1 {
			if argv, ok := command[1].([]string); ok {
				lines = append(lines, argv)
			}
		}
	}
	return lines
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

// isRunning reports whether mysqld's process exists. That includes a starting unit that waits for mysqld to daemonize,
// although such a unit has no main pid yet.
func (u unit) isRunning() bool {
	return u.pid != 0 || u.activeState == stateActivating && u.subState == subStart
}

func (u unit) isRunningAndNotStopping() bool {
	return u.isRunning() && u.activeState != stateDeactivating
}

// hasStartedSince compares two states of one systemd unit. It reports whether the unit has started a new process
// between the older state, earlier, and the newer state, u.
func (u unit) hasStartedSince(earlier unit) bool {
	return u.lastPID != 0 && u.lastStart > earlier.lastStart
}

// isDown reports whether the unit has no process, and systemd will not restart it automatically.
func (u unit) isDown() bool {
	return (u.activeState == stateInactive || u.activeState == stateFailed) && u.pid == 0
}

// startRefusal returns a message if an ExecCondition has blocked the unit's last start, and otherwise "". resilver
// installs such a condition, `resilver start-guard`, which checks that starting mysqld is safe.
func (u unit) startRefusal() string {
	if u.activeState == stateInactive && u.result == resultExecCondition {
		return "an ExecCondition of " + u.id + " prevents it from starting: see `resilver start-guard`"
	}
	return ""
}

// status converts the unit's state to a [Status]. now is the current time on the monotonic clock.
func (u unit) status(now time.Duration) Status {
	failed := u.activeState == stateFailed
	status := Status{
		Managed:      "systemd",
		Running:      u.isRunning(),
		PID:          u.pid,
		StartRefusal: u.startRefusal(),
		Crashes:      u.restarts,
		GaveUp:       failed && !u.hasJob,
		OutOfMemory:  u.pid == 0 && u.result == resultOutOfMemory,
	}

	if failed || u.subState == subAutoRestart {
		status.Crashes++ // no restart has followed the last crash yet
	}
	if u.pid != 0 && now-u.lastStart >= stableUptime {
		status.Crashes = 0
	}

	if u.exitKind != 0 {
		status.LastExit = exitText(u.exitKind, u.exitStatus)
	}
	if failed && u.result != resultSuccess {
		if status.LastExit != "" {
			status.LastExit += ", "
		}
		status.LastExit += u.result
	}
	return status
}

// exitText formats a CLD_* code and status from waitid(2) in the same way as [os.ProcessState.String].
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

// startError explains why the unit has no process although its start job has finished with jobResult.
func (u unit) startError(jobResult string) error {
	switch {
	case u.startRefusal() != "":
		return fmt.Errorf("%w: %s", ErrRefused, u.startRefusal())
	case jobResult == "dependency":
		return fmt.Errorf("a dependency of %s failed to start: see `systemctl list-dependencies --failed %s`", u.id, quote.Shell(u.id))
	case u.exitKind != 0 && u.activeState == stateFailed:
		return fmt.Errorf("%s is %s: %s", u.id, u, exitText(u.exitKind, u.exitStatus))
	}
	return fmt.Errorf("the start job of %s finished with result %s, and the unit is %s", u.id, jobResult, u)
}

// filterActiveUnits returns those of the named systemd units that are active or starting. An alias is replaced by the
// unit's real name.
func filterActiveUnits(ctx context.Context, conn *dbus.Conn, names []string) ([]string, error) {
	var active []string
	for _, name := range names {
		unit, err := queryUnit(ctx, conn, name)
		if err != nil {
			return nil, err
		}
		if unit.isActiveOrStarting() {
			active = append(active, unit.id)
		}
	}
	return active, nil
}

func (u unit) isActiveOrStarting() bool {
	return u.activeState == stateActive || u.activeState == stateActivating || u.activeState == stateReloading
}

func containsAny(list, candidates []string) bool {
	return slices.ContainsFunc(candidates, func(candidate string) bool { return slices.Contains(list, candidate) })
}

// monotonicNow reads CLOCK_MONOTONIC, the clock of systemd's timestamps.
func monotonicNow() (time.Duration, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0, fmt.Errorf("read the clock: %w", err)
	}
	return time.Duration(ts.Nano()), nil
}
