package role

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// TestHookRunsOncePerRoleChange also checks that the hook runs again after it has failed, and after the primary's
// mysqld has restarted.
func TestHookRunsOncePerRoleChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var roles []state.Role
		var fails error
		hook := &Hook{SaveState: func(HookState) {}, TriggerProbe: func() {}, Logger: slog.New(slog.DiscardHandler), Exec: func(_ context.Context, hookState HookState) error {
			mu.Lock()
			defer mu.Unlock()
			roles = append(roles, hookState.Role)
			return fails
		}}
		go func() { _ = hook.Run(t.Context()) }()
		started := time.Now()
		for i, c := range []struct {
			primary         string
			writable, fails bool
			restarted       bool
			roles           []state.Role
			reported        state.ID
		}{
			{primary: "db2"}, // db1 has never been the primary
			{primary: "db1"}, // db1 is not writable yet
			{primary: "db1", writable: true, roles: []state.Role{state.RolePrimary}, reported: state.OnRoleRan},
			{primary: "db1", reported: state.OnRoleRan}, // a switchover that is later aborted
			{primary: "db1", writable: true, reported: state.OnRoleRan},
			{primary: "db1", writable: true, restarted: true, roles: []state.Role{state.RolePrimary}, reported: state.OnRoleRan},
			{primary: "db2", fails: true, roles: []state.Role{state.RoleReplica, state.RoleReplica}, reported: state.OnRoleFailed},
			{primary: "db2", roles: []state.Role{state.RoleReplica}, reported: state.OnRoleRan},
			{primary: "db3", reported: state.OnRoleRan},
		} {
			mu.Lock()
			roles = nil
			fails = nil
			if c.fails {
				fails = errors.New("no DNS")
			}
			mu.Unlock()
			if c.restarted {
				started = time.Now()
			}
			for range 10 {
				hook.Notify(HookInput{Node: "db1", Record: &state.PrimaryRecord{Node: c.primary}, WritablePrimary: c.writable, Run: state.Run{ServerStart: state.StampOf(started)}})
				time.Sleep(time.Second)
			}
			synctest.Wait()
			if reported := (state.State{Conditions: hook.Conditions(&pass.Snapshot{Now: time.Now()})}); !slices.Equal(roles, c.roles) || reported.Has(c.reported) != (c.reported != "") {
				t.Errorf("%d: the hook ran for %v, and reports %+v", i, roles, reported.Conditions)
			}
		}
	})
}

func TestHookReceivesTheReasonForEachChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls []string
		startHook := func() *Hook {
			hook := &Hook{SaveState: func(HookState) {}, TriggerProbe: func() {}, Logger: slog.New(slog.DiscardHandler)}
			hook.Exec = func(_ context.Context, s HookState) error {
				calls = append(calls, strings.TrimSpace(fmt.Sprintf("%s %s %s", s.Role, s.Reason, s.Primary)))
				return nil
			}
			go func() { _ = hook.Run(t.Context()) }()
			return hook
		}
		hook := startHook()
		const newHook = "continue with a hook that has never run"

		started, restarted := time.Now(), time.Now().Add(time.Hour)
		db1 := &state.PrimaryRecord{Node: "db1"}
		failedOver := &state.PrimaryRecord{Node: "db2", RoleChange: &state.RoleChange{Failover: &state.Failover{}}}
		switchedBack := &state.PrimaryRecord{Node: "db1", RoleChange: &state.RoleChange{}}
		for i, step := range []struct {
			in   HookInput
			want string
		}{
			{HookInput{Record: switchedBack, WritablePrimary: true, Run: state.Run{ServerStart: state.StampOf(started)}}, "primary start db1"},
			{HookInput{Record: db1}, ""}, // read-only, but not fenced
			{HookInput{Record: db1, Fenced: true}, "replica fenced"},
			{HookInput{Record: db1, Fenced: true}, ""},
			{HookInput{Record: db1, WritablePrimary: true, Run: state.Run{ServerStart: state.StampOf(started)}}, "primary unfenced db1"},
			{HookInput{Record: db1, Fenced: true}, "replica fenced"},
			{HookInput{Record: failedOver, Fenced: true}, "replica failover db2"},
			{HookInput{Record: switchedBack, WritablePrimary: true, Run: state.Run{ServerStart: state.StampOf(started)}}, "primary switchover db1"},
			{HookInput{Record: switchedBack, WritablePrimary: true, Run: state.Run{ServerStart: state.StampOf(restarted)}}, "primary start db1"},
			{HookInput{Record: &state.PrimaryRecord{Node: "db3"}}, "replica manual db3"},

			{HookInput{}, newHook},
			{HookInput{Record: failedOver}, ""},
			{HookInput{Record: switchedBack, WritablePrimary: true, Run: state.Run{ServerStart: state.StampOf(restarted)}}, "primary switchover db1"},
		} {
			if step.want == newHook {
				hook = startHook()
				continue
			}
			calls = nil
			step.in.Node = "db1"
			hook.Notify(step.in)
			synctest.Wait()
			if got := strings.Join(calls, ", "); got != step.want {
				t.Errorf("step %d: the hook was called with %q, want %q", i, got, step.want)
			}
		}
	})
}
