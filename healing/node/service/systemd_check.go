package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/dbus"
)

// UnitState summarises the state of any systemd unit.
type UnitState struct {
	Known   bool   // systemd has such a unit
	Active  bool   // it is running or starting
	Failed  bool   // it has failed, and may be about to be restarted
	Stopped bool   // it does not run, and no automatic restart is scheduled
	Enabled bool   // it starts at boot
	Text    string // such as failed/failed (exit-code)
}

// QueryUnitState returns the state of a systemd unit. An error usually means that the host has no systemd.
func QueryUnitState(ctx context.Context, name string) (UnitState, error) {
	var u unit
	err := withSystemd(ctx, requestTimeout, "inspect "+name, func(ctx context.Context, conn *dbus.Conn) (err error) {
		u, err = queryUnit(ctx, conn, name)
		return err
	})
	if err != nil {
		return UnitState{}, err
	}

	failed := u.activeState == stateFailed || u.subState == subAutoRestart
	return UnitState{
		Known:   u.loadState == loadLoaded,
		Active:  u.isActiveOrStarting() && !failed,
		Failed:  failed,
		Stopped: u.isDown(),
		Enabled: u.fileState == "enabled",
		Text:    u.String(),
	}, nil
}

// Check returns nil if mysqld's unit is set up so that resilver can stop and start it safely. [UnitProblems] splits the
// error into single findings.
func (s *Systemd) Check(ctx context.Context) error {
	return withSystemd(ctx, requestTimeout, "inspect "+s.opts.Unit, func(ctx context.Context, conn *dbus.Conn) error {
		u, err := queryUnit(ctx, conn, s.opts.Unit)
		if err != nil {
			return err
		}
		return errors.Join(u.checkSetup(), checkSidecarSurvivesStop(ctx, conn, u))
	})
}

// UnitProblem is a finding of [Systemd.Check], with a hint on how to fix it.
type UnitProblem struct{ Message, Hint string }

func (p UnitProblem) Error() string { return p.Message + ": " + p.Hint }

// UnitProblems returns the findings in an error of [Systemd.Check]. Any other error becomes a finding without a hint.
func UnitProblems(err error) (problems []UnitProblem) {
	if err == nil {
		return nil
	}
	problem, hasProblem := errors.AsType[UnitProblem](err)
	if !hasProblem {
		return []UnitProblem{{Message: err.Error()}}
	}

	var joined interface{ Unwrap() []error }
	if !errors.As(err, &joined) {
		return []UnitProblem{problem}
	}
	for _, part := range joined.Unwrap() {
		problems = append(problems, UnitProblems(part)...)
	}
	return problems
}

// FinishUnit is the systemd unit that completes an interrupted datadir swap before mysqld's unit starts.
const FinishUnit = "resilver-finish.service"

// checkSetup returns nil if mysqld's unit is set up for resilver. The unit must be loaded. It must require
// [FinishUnit], which completes an interrupted datadir swap. It must also have a well-formed ExecCondition that runs
// the start guard, resilver's check before each start.
func (u unit) checkSetup() error {
	if u.loadState != loadLoaded {
		return fmt.Errorf("the unit cannot be started: its load state is %s", u.loadState)
	}

	var problems []error
	guardIndex := slices.IndexFunc(u.execConditions, func(argv []string) bool { return slices.Contains(argv, guardCommand) })
	if guardIndex < 0 {
		problems = append(problems, UnitProblem{
			Message: "the unit has no start guard",
			Hint:    "install resilver's drop-in (ExecCondition) and run `systemctl daemon-reload`",
		})
	} else if stray := strayGuardArgument(u.execConditions[guardIndex]); stray != "" {
		problems = append(problems, UnitProblem{
			Message: fmt.Sprintf("the unit's start guard gets an incomplete datadir path, because %q is parsed as a separate argument", stray),
			Hint:    "run `resilver install`, or quote the path in the drop-in (ExecCondition)",
		})
	}

	if !slices.Contains(u.requires, FinishUnit) {
		problems = append(problems, UnitProblem{
			Message: "the unit does not require " + FinishUnit + ", which completes a swap after a reboot",
			Hint:    "run `systemctl enable " + FinishUnit + "`",
		})
	}
	return errors.Join(problems...)
}

// guardCommand is the resilver subcommand that the unit runs as its ExecCondition.
const guardCommand = "start-guard"

// strayGuardArgument returns the first argument of a `resilver start-guard` command line that is neither a flag nor a
// flag's value, or "" if there is none. Such an argument is the rest of an unquoted path with a space. Every flag of
// that command takes a value.
func strayGuardArgument(argv []string) string {
	for i := slices.Index(argv, guardCommand) + 1; i < len(argv); i++ {
		arg := argv[i]
		if !strings.HasPrefix(arg, "-") {
			return arg
		}
		if !strings.Contains(arg, "=") {
			i++ // the next argument is the flag's value
		}
	}
	return ""
}
